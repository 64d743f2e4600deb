"""The releases of a running node: which code each child gets, and where it is imported."""
