"""Runs the copies of a replicated log: their processes, their files and their records.

`otp.replication` has the protocol, and this package does its input and output. To both, an entry is
only bytes. The user of a log adds what the entries mean:

- a `LogCopy` with a `CommandQueue`, which decide batches, fold entries and reply to callers
- a `CopyServer`, which opens the store and takes the calls
- a manager on each node, which creates records, starts copies, and asks the `Directory` for moves
- its `ErrorMessages`, its `Addresses` and its `Placement`

MODULES.
log_user       the words and addresses of the user of a log
copy_requests  requests to copies, managers and the record store
store          the entries and the state of one copy, in LMDB
log_check      finds damaged entries in the background
probe          checks and repairs the pages of a log, in a forked process
log_copy       performs the effects of the state machines
copy_server    the process around a copy
connections    lanes between copies
records        the record store, its rules, and its SQLite file
etcd           the record store of several machines
etcd_members   which members of etcd answer, and whether it is full
coordination   the process of each node that serves the record store
directory      all records and nodes, and which log moves next
sleeping_files the files of copies without a process
disks          whether files survive a reboot
"""
