"""Actors: plain classes whose methods other processes call.

Start with `actor`, the base class. `host` is the server behind `self.otp`. A loop receives messages
and passes them to a `scheduler`, which runs the methods and replies. Both come in a blocking and an
asyncio variant. `signatures` types the handles; the caller's side is in `otp.worker.handles`.
"""
