"""Backups, exports and imports. They run in the `otp` command, and need no class.

Start with `lines`, the format in which rows are written. They come from `export` or `live`, and go
back through `importing`.

MODULES.
lines      the format of an export
export     reads the folders of stopped nodes
importing  fills the shards of running children
live       reads the snapshots of running children
archive    the format of a backup
gaps       finds out what a backup would lack
earlier    keeps the file that a backup replaces, if that may hold more
"""
