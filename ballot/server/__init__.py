"""`ballot serve`: a single server for a club, and its backups.

Start with `start`, which runs a node and its site from the `options` and the data `folder`.
`service` provides the systemd unit. `backup` reads a server through `backup_source` and restores
one through `backup_target`, in the format of `backup_file`. Both follow the elections'
logs with `backup_progress`.
"""
