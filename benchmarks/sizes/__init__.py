"""The benchmark of recovery against the amount of data."""
