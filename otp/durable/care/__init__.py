"""Keeps a shard working on machines that are sick rather than dead.

MODULES.
repair        gets damaged entries from other copies
tracking      shows error trackers and traces the failures that no caller sees
writer_watch  replaces a writer whose disk hangs or is slow
"""
