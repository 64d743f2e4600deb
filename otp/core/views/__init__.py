"""The structs in which a node describes its cluster and its jobs.

MODULES.
cluster  the nodes, their health, and the singletons that they hold
jobs     the runs of jobs
"""
