"""Tells which files and folders a node has created, so that it never removes any others.

MODULES.
run_marker  records which node uses a run directory
log_names   the names of log files
"""

from otp.core import former_names as former_names  # delete in 0.12.0
