"""Keeps a shard working on machines that are sick rather than dead.

MODULES.
repair        gets damaged entries from other copies
writer_watch  replaces a writer whose disk hangs or is slow
"""
