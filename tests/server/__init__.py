"""Follows the guides on a virtual Debian server with systemd: `make test-server`."""
