"""`otp durable`: inspects, exports and imports durable children.

Each action imports only its own part of `otp.durable`, so that short ones start fast.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec

from otp.cli.command import (
    Command,
    UsageError,
    ask,
    complain,
    duration,
    node_arguments,
    print_answer,
    print_lines,
    run_dir,
)
from otp.client.client import Client
from otp.client.control import durable, view
from otp.client.control.selection import Selection, find
from otp.client.control_connection import ControlConnection
from otp.client.keys import CountShards
from otp.client.run_dir import socket_in
from otp.core.errors import OtpError
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.tree import FRONT

if TYPE_CHECKING:
    from otp.durable.operations import OverdueCall
    from otp.telemetry.durable_health import Health

SHARD_SECONDS = 30.0
"""Default of --timeout: the time for one reply of a shard."""
LINES_AT_ONCE = 1000
"""So many keys are printed together."""


# ---------------------------------------------------------------- durable children


def is_durable(arguments: argparse.Namespace, target: Selection) -> bool:
    """Returns whether a child of the chosen node is durable."""
    with closing(ControlConnection.of(run_dir(arguments))) as control:
        return durable.is_durable(control, target)


def _client(arguments: argparse.Namespace) -> Client:
    return Client(socket_in(arguments.run_dir, "mailroom.sock"))


class _Child:
    """The durable child that PATH names."""

    def __init__(self, client: Client, target: Selection, seconds: float) -> None:
        self.client, self.target, self.seconds = client, target, seconds

    def ask(self, request: Any) -> Any:
        """Returns the reply of the front. Raises OtpError."""
        return self.client.call(f"{self.target.address}/{FRONT}", request, timeout=self.seconds)


@contextmanager
def _child(arguments: argparse.Namespace) -> Iterator[_Child]:
    target = _target(arguments, ask(arguments, NodeInfo()))
    with closing(_client(arguments)) as client:
        yield _Child(client, target, arguments.timeout or SHARD_SECONDS)


def _target(arguments: argparse.Namespace, rows: Sequence[ProcessInfo]) -> Selection:
    target = find(rows, arguments.path)
    if not is_durable(arguments, target):
        raise OtpError(f"{arguments.path} is not a durable child; `otp durable` lists them")
    if not any(row.path == f"{target.row.path}/{FRONT}" and row.state == "running" for row in rows):
        raise OtpError(f"{arguments.path} is not running; see `otp ps {arguments.path}`")
    return target


# ---------------------------------------------------------------- the shards


def _show(arguments: argparse.Namespace) -> None:
    rows: list[ProcessInfo] = ask(arguments, NodeInfo())
    with closing(ControlConnection.of(arguments.run_dir)) as control:
        targets = (
            [_target(arguments, rows)] if arguments.path else durable.running(control, rows, rows)
        )
        replies = durable.ask_health(control, targets)
    answers, lines = [], list[str]()
    for target, health in zip(targets, replies, strict=True):
        if isinstance(health, OtpError):
            raise health
        path, problems = target.row.path, health.problems()
        answers.append({"path": path, **msgspec.to_builtins(health), "problems": problems})
        remarks = [view.one_line(text, None) for text in (*problems, health.note) if text]
        lines += ["", path, *_shard_table(health), *remarks]
    print_answer(arguments, answers, *(lines[1:] or ["no durable child is running"]))


def _shard_table(health: Health) -> list[str]:
    rows = [
        (
            str(shard.shard),
            f"{shard.writer or '-'}{' (busy)' * shard.busy}",
            f"{len(shard.complete)} of {health.copies}",
            ",".join(shard.complete) or "-",
            *map(str, (shard.keys, shard.bytes, shard.overdue)),
        )
        for shard in health.shards
    ]
    return _table(("SHARD", "WRITER", "COPIES", "NODES", "KEYS", "BYTES", "OVERDUE"), rows, left=4)


def _table(headings: Sequence[str], rows: Sequence[Sequence[str]], left: int) -> list[str]:
    """The first `left` columns are aligned to the left, the others to the right."""
    cells = [[view.one_line(cell, None) for cell in row] for row in (headings, *rows)]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    return [
        "  ".join(
            f"{cell:{'<' if n < left else '>'}{widths[n]}}" for n, cell in enumerate(row)
        ).rstrip()
        for row in cells
    ]


def _keys(arguments: argparse.Namespace) -> None:
    def line(key: str) -> str:
        is_plain = not arguments.json and key.isprintable() and not key.startswith('"')
        return key if is_plain else json.dumps(key, ensure_ascii=not key.isprintable())

    with _child(arguments) as child:
        keys = child.client.keys(child.target.address, timeout=child.seconds)
        while lines := [line(key) for key in islice(keys, LINES_AT_ONCE)]:
            print_lines(*lines)


# ---------------------------------------------------------------- calls for later


def _overdue(arguments: argparse.Namespace) -> None:
    from otp.durable.operations import ListOverdue

    with _child(arguments) as child:
        replies = [child.ask(ListOverdue(shard)) for shard in range(child.ask(CountShards()))]
    count = sum(count for count, _ in replies)
    calls = sorted((call for _, calls in replies for call in calls), key=lambda call: call.due)
    rows = [(c.id, c.key, _receiver(c), c.method, _time(c.due), c.error or "-") for c in calls]
    headings = ("ID", "KEY", "RECEIVER", "METHOD", "DUE", "LAST ERROR")
    lines = _table(headings, rows, left=len(headings)) if calls else ["no calls are overdue"]
    if count > len(calls):
        lines.append(f"and {count - len(calls)} more")
    print_answer(arguments, {"count": count, "calls": calls}, *lines)


def _receiver(call: OverdueCall) -> str:
    return call.to or "(timer)"


def _time(at: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(max(at, 0.0)))


def _drop(arguments: argparse.Namespace) -> None:
    from otp.durable.operations import DropCall

    with _child(arguments) as child:
        shards = range(child.ask(CountShards()))
        call = next(filter(None, (child.ask(DropCall(n, arguments.drop)) for n in shards)), None)
    if call is None:
        text = f"there is no overdue call with the id {arguments.drop!r}"
        raise OtpError(f"{text}; see `otp durable {arguments.path} --overdue`")
    line = f"dropped the call {call.method} of key {call.key!r} to {_receiver(call)}"
    print_answer(arguments, call, view.one_line(line, None))


# ---------------------------------------------------------------- export and import


def _export(arguments: argparse.Namespace) -> None:
    from otp.durable.backup.export import open_folders, write_file
    from otp.durable.backup.lines import Counts, lines_of

    def warn(text: str) -> None:
        complain(0, f"otp durable: warning: {text}")

    with ExitStack() as stack:
        counted = Counter[type]()
        lines = lines_of(*open_folders(arguments.export, warn, stack), counted)
        if arguments.output is None:
            sys.stdout.buffer.writelines(lines)
            sys.stdout.buffer.flush()
        else:
            write_file(arguments.output, lines)
            counts = Counts.of(counted)
            print_answer(arguments, msgspec.structs.asdict(counts), f"exported {counts}")


def _import(arguments: argparse.Namespace) -> None:
    from otp.durable.backup.importing import import_file

    with _child(arguments) as child, open(arguments.source, "rb") as file:
        counts = import_file(file, child.target.address, child.ask, hold=arguments.hold)
    held = f"loaded {counts}; to finish the import, repeat this command without --hold"
    line = held if arguments.hold else f"imported {counts}"
    print_answer(arguments, msgspec.structs.asdict(counts), line)


# ---------------------------------------------------------------- the command


def _durable(arguments: argparse.Namespace) -> None:
    if arguments.hold and arguments.source is None:
        raise UsageError("--hold only works with --import")
    if arguments.export:
        if arguments.path is not None:
            raise UsageError("--export reads folders and does not take a PATH")
        return _export(arguments)
    if arguments.output is not None:
        raise UsageError("--output only works with --export")
    chosen = {
        _keys: arguments.keys,
        _overdue: arguments.overdue,
        _drop: arguments.drop is not None,
        _import: arguments.source is not None,
    }
    action = next((action for action, is_chosen in chosen.items() if is_chosen), _show)
    if action is not _show and not arguments.path:
        raise UsageError("PATH is missing: specify a durable child")
    arguments.run_dir = run_dir(arguments)
    return action(arguments)


def _arguments(parser: argparse.ArgumentParser) -> None:
    text = "path of a durable child (default: show all)"
    parser.add_argument("path", metavar="PATH", nargs="?", help=text)
    action = parser.add_mutually_exclusive_group()
    action.add_argument(
        "--keys", action="store_true", help="print all keys of the child in sorted order"
    )
    text = "list deferred calls (made with self.otp.later) that are still waiting for an answer"
    action.add_argument("--overdue", action="store_true", help=text)
    action.add_argument("--drop", metavar="ID", help="abandon the overdue call with this id")
    text = "export all data from these folders as JSON lines; their nodes must be stopped"
    action.add_argument("--export", metavar="DIR", nargs="+", help=text)
    text = "load a file written by --export into an empty child; the file may be gzipped"
    action.add_argument("--import", metavar="FILE", dest="source", help=text)
    text = (
        "with --import, load all data but refuse calls until you repeat the import without --hold"
    )
    parser.add_argument("--hold", action="store_true", help=text)
    text = "with --export, write to this file (default: stdout)"
    parser.add_argument("--output", metavar="FILE", help=text)
    text = (
        f"timeout for each reply from a shard, such as 90, 90s or 5m (default: {SHARD_SECONDS:g}s)"
    )
    parser.add_argument("--timeout", metavar="TIME", type=duration, help=text)


DURABLE = Command(
    arguments=(_arguments, node_arguments),
    run=_durable,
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
  otp durable --export data --output backup.jsonl
  otp durable --export a/data b/data c/data | gzip > backup.jsonl.gz
  otp durable accounts --import backup.jsonl

To change `shards` or `copies`, export the data and import it again. If an import is interrupted,
repeat it. Until you do, the child refuses calls for keys whose data may be incomplete.

To restore children that call each other, first import all of them with --hold, then repeat each
import without it.""",
)
