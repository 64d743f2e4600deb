"""Connects the handle of an actor that has come from another process, as an argument or a result.

MODULES.
sent_handles         restores such a handle; start here
shared_client        finds or opens a blocking connection for it
shared_async_client  does the same for an event loop
older_connections    finds the connections of a process that has loaded 0.7.0
"""

from otp.core import former_names as former_names  # delete in 0.12.0
