"""Connects the handle of an actor that has come from another process, as an argument or a result.

MODULES.
sent_handles         restores such a handle; start here
shared_client        finds or opens a blocking connection for it
shared_async_client  does the same for an event loop
"""
