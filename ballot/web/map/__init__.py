"""The live map of the copies of an election."""
