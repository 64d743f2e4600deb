"""Tells which files and folders a node has created, so that it never removes any others.

MODULES.
run_marker    records which node uses a run directory
log_names     the names of log files
announcement  tells other users that a node runs
"""
