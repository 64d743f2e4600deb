"""Runs the copies of a replicated log: their processes, their files and their records.

`otp.replication` has the protocol, and this package does its input and output. To both, an entry is
only bytes. The user of a log adds what the entries mean:

- a `LogCopy` with a `CommandQueue`, which decide batches, fold entries and reply to callers
- a `CopyServer`, which opens the store and takes the calls
- a manager on each node, which creates records, starts copies, and asks the `Directory` for moves
- its `ErrorMessages`, its `Addresses` and its `Placement`

Start with `copy_server`. It passes messages to a `log_copy`, which steps the state machines and
saves their changes in a `store`.

MODULES.
copy_server       the process around a copy, and its timers
log_copy          performs the effects of the state machines
log_user          the error messages and addresses that an application supplies
copy_requests     requests to copies, managers and the record store
connections       lanes between copies
failure_detector  detects a writer that hangs
store             the entries and the state of one copy, in LMDB
store_format      its keys and encodings
store_files       measures, verifies and quarantines its files
store_readers     read-only access from other processes
repair            finds damaged entries, and repairs them from other copies
probe             checks and repairs the pages of a log, in a forked process
scrubber          rewrites a file after an erasure
sleeping_files    the files of copies without a process
records           the record store, its rules, and its SQLite file
record_queue      which requests go to a remote record store together, and when
store_watch       when to poll that file
store_timeout     how long to wait for a store that may be slow or dead
etcd              the record store of several machines
etcd_transport    the HTTP connections to it
etcd_members      which members of etcd answer, and whether it is full
documents         a JSON document in the record store, for the leases of a cluster
etcd_document     such a document in etcd
lease_document    such a document in a Lease of Kubernetes
kubernetes_api    reads and writes one object of the Kubernetes API
document_records  a record store in such a document
coordination      the process of each node that serves the record store
directory         all records and nodes, and which log moves next
"""
