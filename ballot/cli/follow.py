"""`ballot follow`: carries out a command, or writes files, for each change of an election."""

from __future__ import annotations

import argparse
import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from ballot.cli.command_line import ConsoleError, needs_linux
from ballot.follow.folder import write_folder
from ballot.follow.following import StateError, follow, opened, say
from ballot.follow.site_client import BadAddress, SiteClient
from ballot.web.base.api_types import HistoryChange

HELP = """examples:
  ballot follow https://ca.example.org/elections/lake/board --folder public/
  ballot follow https://ca.example.org/elections/lake/board \\
                https://mi.example.org/elections/lake/board --run "python3 seats.py"

No access to the cluster is needed. If one site does not respond, the next one is used.

COMMAND receives the change, the election and any result as JSON on standard input. Unless it exits
with 0 within 60 s, it is retried after pauses that double from 1 s to 10 minutes. The same change
can be delivered twice, so use its `id` to detect duplicates.

`ballot follow` exits when the result is final."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot follow`."""
    parser = parsers["follow"]
    parser.epilog = HELP
    about = "the address of the election's page on one or more community sites"
    parser.add_argument("pages", nargs="+", metavar="URL", help=about)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "--run", dest="shell", metavar="COMMAND", help="run this shell command for each change"
    )
    what.add_argument(
        "--folder",
        type=Path,
        metavar="DIR",
        help="write the result files to this folder and keep them up to date",
    )
    about = (
        "the file in which progress is saved (default: FACILITY-ID.follow.json in the current "
        "folder)"
    )
    parser.add_argument("--state", type=Path, metavar="FILE", help=about)
    parser.set_defaults(run=_run)


def _run(arguments: argparse.Namespace) -> int:
    if not hasattr(os, "fork"):  # Windows cannot lock the state file
        return needs_linux("follow")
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
