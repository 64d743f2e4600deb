"""Finds the running nodes of this machine, and talks to their node processes.

MODULES.
run_dir             the folder with a node's sockets; start here
lost_nodes          finds a node whose run directory was deleted
control_connection  sends requests to a node and its supervisors, and receives reports
expect              waits for such reports
previous_release    finds what the marker of a node of the previous release lacks
"""
