"""Verifies the log of an election before a site acts on it.

Start with `audited_log`, which checks each event as it is read. `log_jobs` runs that in another
process and remembers the findings. `own_clock` detects an early close, and `signatures` signs
counts.
"""
