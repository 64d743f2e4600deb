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

MODULES.
durable        the base class, and its `self.otp`
classes/       the fields and versions of a class, and how a state is encoded
runner         runs one method on an object that it decodes for this call
rows           all that is stored in a log, or sent between the processes
table          the rows of one shard, and the trimming of its log (pure)
commands       answers calls from the table, and replies after the commit (pure)
deferred/      the calls of `self.otp.later`
receipts       which of those calls a shard has run (pure)
indexes        the sorted keys and the overdue calls of a table (pure)
call_index     its timers, ordered calls and failed calls (pure)
snapshots      its rows at one moment, for backups and checks (pure)
requests       the requests for a whole shard: keys, calls, snapshots, an import
operations     carries them out (pure)
shard_copy     keeps the table equal to the log, as a follower or as the writer
shard          the process of a shard
care/          damaged logs, and writers whose disk hangs
call_queue     the calls of a front for one shard: batches, retries, crashes (pure)
writer_search  the node that gets the next batch (pure)
front          the process of the front
survey         how a front asks all copies for their figures
health         what is missing, and the metrics (pure)
backup/        backups, exports and imports
erasure/       removes keys from the table and from all files
missing/       tells missing data from a first start
checks/        tries a new class against the data
fit_record     what a log remembers of that check (pure)
versions/      waits until all copies have a new class
kit/           runs all of this in the process of a test
folder         the files of a child
single_keeper  the process `records` of one copy
membership     whether a node fits its group, and where shards belong (pure)
group_keeper   the process `records` of several copies
"""
