"""Backs up, restores, exports and imports the data of durable children."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial

import msgspec

from otp.cli.command import FAILURE, OK, add_notes, complain, connection_to, print_answer, prose
from otp.cli.durable.check import warn_of_mismatches
from otp.cli.durable.child import SHARD_SECONDS, chosen_child, client_of, warn
from otp.client.control import durable
from otp.client.control.declared_tree import declared_by
from otp.client.control.run_options import RunOptions
from otp.client.control.upgrade import is_upgrading
from otp.client.nodes.control_connection import ControlConnection
from otp.core import phrases
from otp.core.errors import OtpError
from otp.core.system.files import sync_output
from otp.durable.backup import archive
from otp.durable.backup.export import open_folders, write_file
from otp.durable.backup.importing import import_file
from otp.durable.backup.lines import Counts, lines_of
from otp.durable.backup.live import Call

_NO_CHILD = "this node has no durable child; choose another with --name"


def export(arguments: argparse.Namespace) -> None:
    with ExitStack() as stack:
        counted = Counter[type]()
        child, rows = open_folders(arguments.export, warn, stack)
        lines = lines_of(child, rows, counted)
        if arguments.output is None:
            sys.stdout.buffer.writelines(lines)
            sync_output(sys.stdout.buffer)
        else:
            write_file(arguments.output, child, lines)
            counts = Counts.of(counted)
            print_answer(arguments, msgspec.structs.asdict(counts), *prose(f"exported {counts}"))


def load(arguments: argparse.Namespace) -> None:
    with chosen_child(arguments, needs_data=False) as child, open(arguments.source, "rb") as file:
        counts = import_file(file, child.address, child.ask, hold=arguments.hold)
    held = f"loaded {counts}; to finish the import, repeat this command without --hold"
    line = held if arguments.hold else f"imported {counts}"
    print_answer(arguments, msgspec.structs.asdict(counts), *prose(line))
    if not arguments.hold:
        warn_of_mismatches(arguments, [child.address])


@contextmanager
def _outside_upgrade(run_dir: str) -> Iterator[None]:
    """An upgrade restarts all durable children, so advice to start or repair one would mislead."""
    if is_upgrading(run_dir):
        raise OtpError(phrases.UPGRADING)
    try:
        yield
    except OtpError:
        if is_upgrading(run_dir):
            raise OtpError(f"the command was interrupted: {phrases.UPGRADING}") from None
        raise


def back_up(arguments: argparse.Namespace) -> int:
    with (
        _outside_upgrade(arguments.run_dir),
        connection_to(arguments.run_dir) as control,
        _calling(arguments) as call,
    ):
        children, stopped = durable.all_children(control)

        def expected() -> list[str]:
            now_running, now_stopped = durable.all_children(control)
            declared = durable.declared_children(control)
            return [*now_running, *declared, *map(_address, (*stopped, *now_stopped))]

        if not (children or expected()):
            raise OtpError(_NO_CHILD)
        saved = archive.back_up(call, [*children], arguments.backup, expected)
    pause = f"calls paused for {saved.pause * 1000:.0f} ms"
    _print_summary(arguments, saved, f"saved {saved.file}; {pause}")

    doubts = []
    if not saved.problems:
        for child in saved.lacks_children:
            doubts.append(f"this backup lacks {child}, which was in the file that it replaces")
    for child in saved.other_data:
        doubts.append(f"{child} has another data folder than at the earlier backup")
    if saved.kept:
        doubts.append(f"the earlier file may hold more, so it is kept as {saved.kept}")
    add_notes(arguments, *(f"warning: {doubt}" for doubt in doubts))

    if saved.problems:
        outcome = f"the backup is incomplete, so it is saved as {saved.file}"
        problems = "; ".join(saved.problems)
        if is_upgrading(arguments.run_dir):
            problems = phrases.UPGRADING
        return complain(FAILURE, f"otp durable: {outcome}, not as {arguments.backup}: {problems}")
    return OK


def _address(path: str) -> str:
    return path.partition("/")[2]


def restore(arguments: argparse.Namespace) -> None:
    with _outside_upgrade(arguments.run_dir), connection_to(arguments.run_dir) as control:
        declared, _ = declared_by(control, as_started=False)
        children = _all_running(control)
    with _calling(arguments) as call:
        summary = archive.restore(call, children, arguments.restore, arguments.without or ())
    for path, counts in summary.left_out.items():
        warn(f"left out {path}, which is no durable child of this node ({counts})")
    for child in children:
        if child not in summary.children:
            add_notes(arguments, f"warning: this backup lacks {child}, so that was not restored")
    _print_summary(arguments, summary, f"restored the data of {summary.time:%Y-%m-%d %H:%M:%S %Z}")
    if summary.lacks_data:
        warn("this backup was made while data was missing; look for a whole one beside it")
    warn_of_mismatches(arguments, summary.children)
    if RunOptions.of(declared.fixed).only:
        warn(
            "this node runs with --only, so its other children and their schedules do not start "
            "by themselves; restart it without that option"
        )


def _all_running(control: ControlConnection) -> list[str]:
    """Returns the durable children. Raises OtpError if there is none, or if one is stopped."""
    children, stopped = durable.all_children(control)
    if not children:
        stopped += durable.declared_children(control)
    if stopped:
        text = f"{stopped[0]} has durable data, but is not running"
        raise OtpError(f"{text}; start it, since a backup covers all durable children")
    if not children:
        raise OtpError(_NO_CHILD)
    return [*children]


@contextmanager
def _calling(arguments: argparse.Namespace) -> Iterator[Call]:
    with closing(client_of(arguments)) as client:
        yield partial(client.call, timeout=arguments.timeout or SHARD_SECONDS)


def _print_summary(arguments: argparse.Namespace, summary: archive.Summary, last: str) -> None:
    children = {path: msgspec.structs.asdict(one) for path, one in summary.children.items()}
    lines = [f"{path}: {counts}" for path, counts in summary.children.items()]
    left_out = {path: msgspec.structs.asdict(one) for path, one in summary.left_out.items()}
    answer = msgspec.structs.asdict(summary) | {"children": children, "left_out": left_out}
    print_answer(arguments, answer, *prose(*lines, last))
