"""Reads the tree of a release for a deploy, without importing the app into the caller."""
