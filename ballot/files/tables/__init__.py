"""Finds out what a table of ballots means, or asks."""
