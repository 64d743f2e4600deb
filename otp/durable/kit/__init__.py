"""Durable actors in the process of a test, with the runner, table and outbox of a real shard.

MODULES.
kit        `otp.testing.DurableKit`
receivers  delivers deferred calls to objects of ordinary actors and servers
"""
