"""Shows the shards and the keys of durable children."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterator
from itertools import islice

import msgspec

from otp.cli.command import (
    ask,
    connection_to,
    is_terminal,
    print_answer,
    print_lines,
    prose,
)
from otp.cli.durable.child import chosen_child, table, target_of
from otp.client.control import durable, view
from otp.core.errors import OtpError
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.text import shell_word
from otp.telemetry.durable_health import DATA_REMEDY, OVERLAY_REMEDY, Health

LINES_AT_ONCE = 1000
"""So many keys are printed together."""


def show(arguments: argparse.Namespace) -> None:
    rows: list[ProcessInfo] = ask(arguments, NodeInfo())
    with connection_to(arguments.run_dir) as control:
        targets = (
            [target_of(arguments, rows)] if arguments.path else durable.running(control, rows, rows)
        )
        replies = durable.ask_health(control, targets)
    answers, lines = [], list[str]()
    for target, health in zip(targets, replies, strict=True):
        if isinstance(health, OtpError):
            raise health
        path, problems = target.row.path, health.problems()
        fields = msgspec.to_builtins(health)
        del fields["round_trip"]  # a rough guess for timeouts, which a busy shard distorts
        del fields["hold"]  # `problems` has it in words
        answers.append({"path": path, **fields, "problems": problems})
        texts = (*problems, health.note, *_data_remarks(health))
        if health.hold == "overlay":
            texts += (OVERLAY_REMEDY.format(shell_word(path)),)
        elif health.data != "present":
            texts += (f"its data is missing; {DATA_REMEDY.format(shell_word(path))}",)
        remarks = [view.one_line(text, None) for text in texts if text]
        lines += ["", path, *_shard_table(health), *prose(*remarks)]
    if is_terminal(sys.stdout):
        from otp.cli import tables

        hint = tables.hint("durable")
        if hint[0] in lines:  # once is enough for all tables
            lines = [*(line for line in lines if line not in hint), *hint]
    print_answer(arguments, answers, *(lines[1:] or ["no durable child is running"]))


def _data_remarks(health: Health) -> Iterator[str]:
    if count := sum(shard.failed for shard in health.shards):
        yield f"failed calls: {count}; see --failed"
    if count := sum(shard.unreadable for shard in health.shards):
        yield f"keys that could not be read: {count}; see --check"
    if health.misfit and not any(shard.refusal for shard in health.shards):
        yield health.misfit
    for shard in health.shards:
        for node, why in shard.erasing.items():
            yield f"shard {shard.shard}: an erasure is not finished, since node {node} {why}"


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
    return table(("SHARD", "WRITER", "COPIES", "NODES", "KEYS", "BYTES", "OVERDUE"), rows, left=4)


def keys(arguments: argparse.Namespace) -> None:
    def line(key: str) -> str:
        is_plain = not arguments.json and key.isprintable() and not key.startswith('"')
        return key if is_plain else json.dumps(key, ensure_ascii=not key.isprintable())

    with chosen_child(arguments) as child:
        keys = child.client.keys(child.address, timeout=child.seconds)
        while lines := [line(key) for key in islice(keys, LINES_AT_ONCE)]:
            print_lines(*lines)
