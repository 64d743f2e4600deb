"""Runs a node as a system service: its unit for systemd, its user, and the folders that it needs.

MODULES.
systemd_unit    the text and the file of a unit; start here
volumes         the mounts that a unit must wait for
other_user      lets root do a step as the service's user
state_folders   where services and shells keep a node's state
state_warnings  warns if that state would not outlast a reboot
"""
