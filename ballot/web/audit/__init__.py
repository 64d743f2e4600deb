"""A site checks the log of an election before it acts on it."""
