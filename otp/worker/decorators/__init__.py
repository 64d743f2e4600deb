"""Lets a decorated method behave through a handle as in a direct call."""
