"""The plugins of our own test suite. `addopts` in pyproject.toml loads them."""
