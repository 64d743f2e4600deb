"""`otp top`: a live view of all processes of a node.

Start at `command`. `layout` turns snapshots and key presses into lines and actions without I/O, and
`screen` connects it to the terminal and the node.
"""
