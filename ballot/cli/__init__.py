"""The `ballot` command.

Start with `command_line`, which imports only the module of the given subcommand. Most modules are
named after their subcommand. Those that talk to a running cluster share the `ConsoleSession` of
`console`.
"""

from ballot.cli.command_line import main

__all__ = ["main"]
