"""Compares random classes, called directly and through a handle."""
