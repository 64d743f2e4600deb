"""Counts of a site, their exports, and the comparison with other sites."""
