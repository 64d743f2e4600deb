"""Durable actors: one object for each key, whose state survives any crash.

The keys of a child are divided among a few shards. A shard is a log (`otp.copies`) whose entries
have the new state of each changed key. The child is a supervisor with these processes:

- `records` locks and checks the folder, and serves the records of the logs
- `0`, `1` and so on are the shards. They run the methods
- `front` gets all calls for keys. It numbers them, and repeats them until their shard answers

A shard saves the answer to a call in the same entry as its change, so a repeated call finds its
answer and does not run. It replies when that entry is committed. The calls of `later` are rows in
that entry, too. The shard makes them like any caller, also those to its own keys.

With several copies, each node has all these processes, and the process of a shard is idle where it
has no copy. Only the writer of a shard runs methods. Each front finds it by itself.

Start with `durable` for the API. Then follow a call through `front`, `shard`, `state.commands` and
`runner`.

MODULES.
durable          the base class, and its `self.otp`
front            the process that routes calls to shards
call_queue       the calls of a front for one shard: batches, retries, crashes (pure)
shard            the process of a shard
local_copy       the replies of that process, with a copy and without one
shard_copy       keeps the table equal to the log, as a follower or as the writer
state/           the table of a shard, and the commands that change it (pure)
runner           runs one method on an object that it decodes for this call
classes/         the fields and versions of a class, and how a state is encoded
deferred_sender  sends the calls of `self.otp.later`
answers          reads how such a call has ended
job_runs         takes over, watches and cancels the calls that go to actors and pools
error_tracking   reports failures that no caller sees
reporter         calls the error tracker, whose hook may end the process
rows             all that is stored in a log, or sent between the processes
requests         the requests for a whole shard: keys, calls, snapshots, an import
folder           the files of a child
single_keeper    the process `records` of one copy
group_keeper     the process `records` of several copies
cluster/         membership, health, failover and version changes
checks/          checks a new class against the data
fit_record       the saved result of that check (pure)
missing/         distinguishes missing data from a first start
backup/          backups, exports and imports
testing          runs all of this in the process of a test
previous_release what the nodes of the previous release need
"""
