"""Interprets what a node says about itself, in the same way for all commands and pages.

MODULES.
states  the state of a child, and whether it should run
clocks  the note about clocks that differ
"""
