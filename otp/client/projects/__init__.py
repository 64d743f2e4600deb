"""Ties a project, which is a folder with a tree file, to its node and its logs.

MODULES.
project          finds the project of a command, and its node; start here
tree_identity    the values of a tree file that tell projects apart
only_node        whether a command may use a node that runs another file
origin           where a node has got its tree and its code
production_logs  the default log folder of a project
"""

from otp.core import former_names as former_names  # delete in 0.12.0
