"""Actors: plain classes whose methods other processes call.

Start with `actor`, the base class. `host` is the server behind `self.otp`. A loop receives messages
and passes them to a `scheduler`, which runs the methods and replies. Both come in a blocking and an
asyncio variant. `signatures` types the handles; the caller's side is in `otp.worker.handles`.

A method call is an ordinary message with the method's name and arguments, so pools, remote nodes,
probes and `otp call` treat an actor like any other server. The handle checks the arguments against
the signature, and encodes them (`otp.worker.methods`, `otp.values.encode`). If nothing is running
at the address, it asks the node whether a restart is coming, and tries again.

The scheduler starts each call once fewer than `concurrency` methods are running. If the actor has
an `async def`, each call is an asyncio task (`async_loop`). Calling a generator returns a stream
number, with which the handle requests the items from that process. A caller that gives up sends a
cancellation: a pool removes the call from its queue, or passes the cancellation on.
"""
