"""Starts the nodes of a cluster, and places the copies of elections on them.

Start with `node`, which configures and starts one node; `embedded` runs all nodes on one machine.
Each node's `manager` starts the copies that `topology` and the `records` assign to it. For
elections that `ballot.actors.sleep_scheduler` has put to sleep, `dormant_elections` plans
maintenance and `dormant_copies` performs it. `recovery` resumes elections after a loss, and
`versions` holds back features during an upgrade.
"""
