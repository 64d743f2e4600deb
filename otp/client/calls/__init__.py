"""Parts of the calls that `otp.client.client` and `otp.client.async_client` send.

MODULES.
callers        tells when the thread or greenlet that uses a connection has finished
channel_wire   sends the overlapping calls of `ref_all`
direct         the connections of handles with `direct=True`
keys           iterates over the keys or states of a durable child
green_threads  stops the threads that a fork inherits under gevent
"""
