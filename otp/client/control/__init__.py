"""Controls a running node, for commands, the dashboard and programs. Nothing here prints."""
