"""The folder that `ballot export` writes, and `ballot verify` reads."""
