"""Membership, health and failover of a durable child with several copies.

Start with `membership`, the rules by which a node joins and shards are placed. A front finds each
writer with `writer_search`, and collects stats with `health_poller`, which `health` evaluates. A
shard leaves a slow disk through `writer_monitor`. When a class changes, `version_monitor` (with
`version_rule`) finds out what the other copies can read.
"""
