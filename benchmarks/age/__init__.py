"""Whether a node grows or slows down with age: `python -m benchmarks.age`."""
