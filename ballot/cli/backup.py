"""`ballot backup`: saves all votes of a single server in one encrypted file."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping
from pathlib import Path

from ballot.cli.command_line import LINUX_PLATFORMS, ConsoleError, needs_linux, tell
from ballot.cli.node import add_config_option
from ballot.cluster.embedded import running_clusters, with_home
from ballot.cluster.node import SERVER_FILE
from ballot.i18n.local_time import time_text
from ballot.server.backup import back_up, check

HELP = """examples:
  ballot backup votes.backup                           prompt for a passphrase; voting continues
  ballot backup votes.backup --dir ~/votes < FILE      for cron: read the passphrase from FILE
  ballot backup votes.backup --check                   check a backup without changing anything
  ballot serve --dir ~/new --restore votes.backup      restore a backup

Keep the backup on another computer, and keep the passphrase somewhere else. Anyone who has both can
vote in every member's name."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot backup`."""
    parser = parsers["backup"]
    parser.epilog = HELP
    parser.add_argument(
        "file",
        type=Path,
        metavar="FILE",
        help="the backup file; an existing backup with this name is replaced",
    )
    about = "the folder given to `ballot serve --dir` (default: the running server's folder)"
    parser.add_argument("--dir", "--run-dir", type=Path, metavar="DIR", help=about)
    add_config_option(parser, "the server's node.yaml, as an alternative to --dir")
    about = "only check that FILE is intact and that your passphrase decrypts it"
    parser.add_argument("--check", action="store_true", help=about)
    parser.set_defaults(run=_run)


def _run(arguments: argparse.Namespace) -> int:
    file = arguments.file
    if arguments.check:
        tell(f"{file} is an intact backup from {time_text(check(file), '')}")
    elif sys.platform not in LINUX_PLATFORMS:
        return needs_linux("backup")
    else:
        at = back_up(_config(arguments.dir, arguments.config), file)
        tell(f"{file} now holds the backup from {time_text(at, '')}; copy it to another computer")
    return 0


def _config(folder: Path | None, config: Path | None) -> Path:
    """Returns the file of the server's node, or one that shows that this is a cluster."""
    if folder is None and config is not None:
        return config
    found = running_clusters() if folder is None else [with_home(folder)]
    if len(found) != 1:
        problem = "several servers or clusters are running" if found else "no server is running"
        raise ConsoleError(f"{problem}; specify the server's folder with --dir")
    folder = found[0].resolve()
    for file in (folder / SERVER_FILE, *sorted(folder.glob("*-*-*.yaml"))):
        if file.is_file():
            return file
    raise ConsoleError(
        f"{folder} was not set up by `ballot serve`; specify the server's folder with --dir"
    )
