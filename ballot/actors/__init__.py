"""The processes that run an election on a node.

Start with `process`, which runs one copy (replica) of an election. It wraps `election_copy`, which
adds the election's logic to the replicated log: `commands` executes requests on the writer, and
`ledger` and `plugins` derive state from the events. `sleep_scheduler` puts a finished election to
sleep. Each node also runs `counting` and a `journal`, which saves committed entries to disk for
`repair` and recovery.
"""
