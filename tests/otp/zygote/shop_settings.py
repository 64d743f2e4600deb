"""Reads the environment at its import, as settings modules do."""

import os

DATABASE = os.environ.get("SHOP_DATABASE", "default")
PORT = int(os.getenv("SHOP_PORT", "80"))
IMPORTED_BY = os.getpid()
