"""Finds out whether a class fits the data of a running child, before any shard loads it.

MODULES.
checking  tries a class against all states and pending calls
gate      the process that does so for a deploy
"""
