"""`make test-previous`: the quick tests of the last release judge today's code."""
