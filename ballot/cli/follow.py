"""`ballot follow`: carries out a command, or writes files, for each change of an election."""

from __future__ import annotations

import argparse
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from ballot.cli.command_line import ConsoleError
from ballot.follow.folder import write_folder
from ballot.follow.following import StateError, follow, opened, say
from ballot.follow.site_client import BadAddress, SiteClient
from ballot.web.base.api_types import HistoryChange

HELP = """examples:
  ballot follow https://ca.example.org/elections/lake/board --folder public/
  ballot follow https://ca.example.org/elections/lake/board \\
                https://mi.example.org/elections/lake/board --run "python3 seats.py"

It needs no cluster. If one site does not answer, it uses the next one.

The command gets JSON on standard input: the change, the election as it is now, and its result, if
it has one. With exit code 0 it is done. Otherwise it starts again, after 1 s, then 2 s, up to
10 minutes, and later changes wait. It may take 60 s. Store changes by their `id`, since one can
come twice.

`ballot follow` ends when the result is final."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot follow`."""
    parser = parsers["follow"]
    parser.epilog = HELP
    about = "the page of the election, at any communities"
    parser.add_argument("pages", nargs="+", metavar="URL", help=about)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument("--run", dest="shell", metavar="COMMAND", help="a command for the shell")
    what.add_argument("--folder", type=Path, metavar="DIR", help="gets the result as files")
    about = "what is done already (default: FACILITY-ID.follow.json in this folder)"
    parser.add_argument("--state", type=Path, metavar="FILE", help=about)
    parser.set_defaults(run=_run)


def _run(arguments: argparse.Namespace) -> int:
    try:
        sites = SiteClient(arguments.pages, report=say)
        path = arguments.state or Path(f"{sites.key.replace('/', '-')}.follow.json")
        with opened(path, sites.key) as state:
            if arguments.folder is not None:
                state.repeat_last()  # files may be missing, or from an earlier version
                follow(sites, state, partial(_write, arguments.folder, sites))
                return 0
            from ballot.follow.shell_command import shell_command

            with shell_command(arguments.shell) as run:
                follow(sites, state, lambda change: run(sites.about(change)))
    except (BadAddress, StateError) as error:
        raise ConsoleError(str(error)) from None
    return 0


def _write(folder: Path, sites: SiteClient, change: HistoryChange) -> str:
    with sites.up_to_date(change):
        return write_folder(folder, sites)
