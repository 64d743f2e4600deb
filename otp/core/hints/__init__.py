"""Type hints on all supported versions of Python: how to read them, and how to pickle them."""
