"""Removes keys from the table, and then from the file of every copy.

The writer notes the position of the erasure in the log, and sweeps. Each copy rewrites its file
once its log begins after that position. So a copy that is down finishes when it returns.

MODULES.
erase     removes the rows of keys (pure)
scrubber  rewrites the file of one copy
"""
