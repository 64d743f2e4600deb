"""Fails everything in a real node once: each boundary, and each kind of system call."""
