"""Ties a project, which is a folder with a tree file, to its node and its logs.

MODULES.
project          finds the project of a command, and its node; start here
tree_identity    the values of a tree file that can be read without loading it
other_copies     the nodes that other users run for a project
origin           where a node has got its tree and its code
production_logs  the default log folder of a project
"""
