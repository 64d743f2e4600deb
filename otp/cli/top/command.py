"""The command line of `otp top`. `layout` documents its keys, and `screen` draws it."""

from __future__ import annotations

import argparse
import sys
import time

import msgspec

from otp.cli.command import (
    Command,
    is_terminal,
    node_arguments,
    print_answer,
    print_lines,
    prose,
    require_changeable,
    run_dir,
    tree_lines,
)
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.text import one_line


def _top(arguments: argparse.Namespace) -> None:
    folder = run_dir(arguments)
    if arguments.web:
        found = run_marker.read(folder)
        if found is None or not found.dashboard:
            raise OtpError('this node has no dashboard: add `web: "127.0.0.1:9000"` to `node:`')
        print_lines(found.dashboard)
        return
    from otp.cli.top import layout
    from otp.cli.updates import as_json
    from otp.client.control import usage

    if sys.stdin.isatty() and sys.stdout.isatty() and not (arguments.json or arguments.once):
        from otp.cli.top.screen import Top

        top = Top(folder, tree_lines(), lambda: require_changeable(arguments, folder))
        top.run(*arguments.notes)
        return
    snapshot = usage.snapshot(folder)
    rows = [
        msgspec.to_builtins(row)
        | msgspec.to_builtins(snapshot.usage_of(row) or {"cpu": None, "memory": None})
        for row in snapshot.rows
    ]
    state = layout.State(tuple(tree_lines()), snapshot)
    height = len(snapshot.rows) + len(layout.notices(snapshot)) + 4
    screen = layout.render(state, 160, height, time.time())
    lines = ["".join(text for text, _ in line).rstrip() for line in screen[:-2]]
    if is_terminal(sys.stdout):
        from otp.cli import tables

        if tables.is_too_wide(lines):
            notices = (one_line(text, None) for text, _ in layout.notices(snapshot))
            lines = [*prose(lines[0].strip()), *tables.top(snapshot, time.time()), *prose(*notices)]
    updates = [as_json(update.info) for update in snapshot.updates]
    calls = [
        {
            "path": path,
            "per_second": stats.per_second,
            "waiting": stats.open,
            "oldest": stats.oldest,
        }
        for path, stats in snapshot.calls.items()
    ]
    answer = {"at": snapshot.at, "processes": rows, "updates": updates}
    print_answer(arguments, answer | {"warnings": snapshot.warnings(), "calls": calls}, *lines)


def _arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--once", action="store_true", help="print the table once and exit")
    text = "print the URL of the web dashboard (requires `web:` under `node:`)"
    parser.add_argument("--web", action="store_true", help=text)


TOP = Command(
    arguments=(_arguments, node_arguments),
    run=_top,
    access="read",
    json="print one JSON object: processes (as in `otp ps`, plus cpu, memory), updates, "
    "warnings, calls",
    examples="""\
examples:
  otp top
  otp top --once                  print once; works without a terminal
  otp top --json | jq '.processes[] | select(.memory > 100000000) | .path'

keys:
  arrows select a process         r  restart it          s  stop it (asks first)
  l  show or hide its log         S  start it again      k  kill -9 (asks first)
  /  filter by path               escape  show all       q  quit

CPU is a percentage of one core. Shared memory is divided among its processes. Both figures
include descendants, and the second process (`+pid`) of an update. `12/s 3 wait 40ms` means calls
per second, unanswered calls, and the age of the oldest.""",
)
