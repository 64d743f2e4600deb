"""Three nodes without processes, on one fake clock and one board.

The cluster manager, the lease rule, the supervisors, the updates and the node's request handler are
real. `machine` has what stands for the rest, `world` the random events, and `checks` the rules.
"""
