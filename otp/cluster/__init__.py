"""Runs each singleton on one node of a cluster, and moves it when that node is lost.

The nodes share one record, the board. Each node has a `LeaseHolder` process, which renews the
node's entry. If it fails to, the kernel kills it and the node's singletons, before any other node
takes over. Start with `rule`, which explains why that is safe.

A node without `cluster` never imports this package.

The lease holder rewrites the entry ten times per lease, as long as the node answers it. A node that
sees an entry unchanged for a whole lease removes it, and a stopping node removes its own once its
processes have exited. A standby then claims the singleton and starts it (`manager`). Its mailroom
tells the others, which send their waiting calls. The board's version is the fence.

MODULES.
board         the record: members, their slots, and the runs of jobs
rule          what a session writes to the board, and when
turns         when it leaves the next write to others, in a slow store
store         saves the board in etcd, in a Lease of Kubernetes, or in a file
lease_holder  the process that applies the rule
enforcer      its deadline, and the tripwires that kill the singletons
messages      between a node and its lease holder
session       the node's side of the lease holder
manager       starts and stops the node's singletons, as the board says
local         their state in the node's supervisors
placement     what the node claims and releases
jobs          when a scheduled singleton runs
discovery     the addresses of the other nodes, with `discover`
moves         why a singleton has moved
risk          why the lease is at risk or was lost
time_zones    which jobs the other nodes would run at other moments
report        the node's release and health, for the board
reach         the members that the node needs, but is not connected to
status        judges the whole cluster, for `otp status --cluster`
"""
