"""The counting methods, and the result that each of them returns."""
