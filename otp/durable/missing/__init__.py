"""Distinguishes missing data from a first start.

A child is in one of four states (`otp.telemetry.durable_health.DataState`):

    missing   it has no folder, and may not create one. Its front refuses all calls
    held      it has a folder that nobody has accepted. Its writers take only the steps of an import
    other     the same, since its node remembers other data for it (`otp.node.monitoring.seen_data`)
    present   all is well

A child creates its folder unasked only at a true first start: see `messages.Hold` for the others.

`CreateData` leads from `missing` to `held` or `other`, and `AcceptData` from there to `present`.
`--init` sends both. An import takes all shards out of service in between, so that no call ever
finds the child empty, wherever the command is interrupted.

Start with `guard`, which makes these transitions.

MODULES.
messages   the requests to the process `records`, and what it tells the front
guard      the state of one folder
peers      passes an acceptance on to the other nodes of a group
"""
