"""The state machine of one shard, without any I/O.

Start with `commands`, which runs calls against the rows in `table` and its `indexes`. Requests for
a whole shard go to `operations`, `snapshots` and `erase`. For deferred calls, `outbox` decides when
to send, `attempt` whether to retry, `failed_calls` keeps the failures, and `receipts` lets the
receiver drop duplicates.
"""
