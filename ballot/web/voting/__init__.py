"""The pages on which members vote."""
