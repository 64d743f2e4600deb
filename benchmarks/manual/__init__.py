"""The command that measures and writes the tables of the manual."""
