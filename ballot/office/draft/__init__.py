"""A vote before it is sealed: its questions and rules, from a form or a file."""
