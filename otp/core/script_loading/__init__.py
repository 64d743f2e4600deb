"""Keeps a process consistent when `otp.core.script` loads classes and variables into it.

MODULES.
local_classes  spares a class that was sent by value, and comes back in a result
script_caches  empties the `functools` caches that depend on a changed variable
"""
