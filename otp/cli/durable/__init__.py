"""`otp durable`: inspects, repairs and backs up durable children.

Start here, with the arguments. The actions are in `shards`, `calls`, `check`, `files`, `erase` and
`init`, and `child` has what they share.

Only the module of the chosen action is imported, so that short ones start fast.
"""

from __future__ import annotations

import argparse
from importlib import import_module
from typing import Any

from otp.cli.command import Command, UsageError, duration, node_arguments, run_dir
from otp.cli.durable.child import SHARD_SECONDS

_OF_ONE_CHILD = {
    "keys": "shards:keys",
    "timers": "calls:timers",
    "overdue": "calls:overdue",
    "failed": "calls:failed",
    "retry": "calls:retry",
    "drop": "calls:drop",
    "check": "check:check",
    "accept_class": "check:accept",
    "erase": "erase:erase",
    "init": "init:init",
    "source": "files:load",
}
_ACTIONS = {
    **_OF_ONE_CHILD,
    "export": "files:export",
    "backup": "files:back_up",
    "restore": "files:restore",
}
"""The function in this package for each option."""
_ONLY_READ = ("", "keys", "timers", "overdue", "failed", "check", "export", "backup")


def _option(arguments: argparse.Namespace) -> str:
    """Returns the chosen action, or an empty text for the list of shards."""
    return next((name for name in _ACTIONS if getattr(arguments, name) not in (None, False)), "")


def _durable(arguments: argparse.Namespace) -> Any:
    option = _option(arguments)
    if arguments.hold and option != "source":
        raise UsageError("--hold only works with --import")
    if arguments.output is not None and option != "export":
        raise UsageError("--output only works with --export")
    if arguments.without and option != "restore":
        raise UsageError("--without only works with --restore")
    if option in _OF_ONE_CHILD:
        if not arguments.path:
            raise UsageError("PATH is missing: specify a durable child")
    elif option and arguments.path is not None:
        does = "reads folders" if option == "export" else "covers all durable children"
        raise UsageError(f"--{option} {does} and does not take a PATH")
    if option != "export":
        arguments.run_dir = run_dir(arguments)
    module, _, function = _ACTIONS.get(option, "shards:show").partition(":")
    return getattr(import_module(f"{__name__}.{module}"), function)(arguments)


def _arguments(parser: argparse.ArgumentParser) -> None:
    parser.usage = "%(prog)s [PATH] [OPTION ...]"  # argparse cannot wrap the list of actions
    text = "path of a durable child (default: show all)"
    parser.add_argument("path", metavar="PATH", nargs="?", help=text)
    action = parser.add_mutually_exclusive_group()
    action.add_argument(
        "--keys", action="store_true", help="print all keys of the child in sorted order"
    )
    action.add_argument("--timers", metavar="KEY", help="list the pending timers of this key")
    text = "list deferred calls that still wait for an answer"
    action.add_argument("--overdue", action="store_true", help=text)
    text = "list deferred calls that have failed, and are not being retried"
    action.add_argument("--failed", action="store_true", help=text)
    text = "repeat this failed call, or all those of this method"
    action.add_argument("--retry", metavar="ID", help=text)
    text = "abandon this call, or all failed calls of this method"
    action.add_argument("--drop", metavar="ID", help=text)
    text = "try a class against all states and pending calls, without changing anything"
    action.add_argument("--check", metavar="MODULE:CLASS", help=text)
    text = "accept the class that this node runs, although it does not fit the data"
    action.add_argument("--accept-class", action="store_true", help=text)
    text = "remove all data of these keys from the files of all copies"
    action.add_argument("--erase", metavar="KEY", nargs="+", help=text)
    text = "accept the child's folder as it is, and create it if necessary; this deletes nothing"
    action.add_argument("--init", action="store_true", help=text)
    text = "save all durable children as of one moment, while calls continue"
    action.add_argument("--backup", metavar="FILE", help=text)
    text = "load a backup into empty children"
    action.add_argument("--restore", metavar="FILE", help=text)
    text = "export all data from these folders as JSON lines; their nodes must be stopped"
    action.add_argument("--export", metavar="DIR", nargs="+", help=text)
    text = "load an export, which may be gzipped, into an empty child"
    action.add_argument("--import", metavar="FILE", dest="source", help=text)
    text = "with --import, refuse calls until you repeat the import without --hold"
    parser.add_argument("--hold", action="store_true", help=text)
    text = "with --restore, leave out these children"
    parser.add_argument("--without", metavar="PATH", nargs="+", action="extend", help=text)
    text = "with --export, write to this file (default: stdout)"
    parser.add_argument("--output", metavar="FILE", help=text)
    text = f"timeout for each reply from a shard (default: {SHARD_SECONDS:g}s)"
    parser.add_argument("--timeout", metavar="TIME", type=duration, help=text)


DURABLE = Command(
    arguments=(_arguments, node_arguments),
    run=_durable,
    access=lambda arguments: "read" if _option(arguments) in _ONLY_READ else "change",
    json=(
        "print JSON: an array of children, or the result of the action; with --keys, "
        "one string per line"
    ),
    examples="""\
examples:
  otp durable                     each shard: writer, nodes with a copy, keys, bytes, overdue calls
  otp durable accounts --keys
  otp durable accounts --overdue  unanswered deferred calls, with their ids
  otp durable accounts --drop ID
  otp durable accounts --retry deposit
  otp durable --backup all.zip
  otp durable --export data --output backup.jsonl
  otp durable --export a/data b/data c/data --output backup.jsonl
  otp durable accounts --import backup.jsonl

If a restore or an import is interrupted, repeat it. Until you do, the child refuses calls for keys
whose data may be incomplete. Both can change the numbers of `shards` and `copies`.""",
)
