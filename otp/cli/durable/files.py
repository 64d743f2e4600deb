"""Backs up, restores, exports and imports the data of durable children."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial

import msgspec

from otp.cli.command import add_notes, connection_to, print_answer, prose
from otp.cli.durable.check import warn_of_mismatches
from otp.cli.durable.child import SHARD_SECONDS, chosen_child, client_of, warn
from otp.client.control import durable
from otp.client.control.older_nodes import declared_by
from otp.client.control.run_options import RunOptions
from otp.core.errors import OtpError
from otp.core.system.files import sync_output
from otp.durable.backup import archive
from otp.durable.backup.export import open_folders, write_file
from otp.durable.backup.importing import import_file
from otp.durable.backup.lines import Counts, lines_of
from otp.durable.backup.live import Call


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


def back_up(arguments: argparse.Namespace) -> None:
    with _all_children(arguments) as (call, children, declared):
        saved = archive.back_up(call, children, arguments.backup, declared)
    pause = f"calls paused for {saved.pause * 1000:.0f} ms"
    _print_summary(arguments, saved, f"saved {arguments.backup}; {pause}")

    doubts = []
    for child in saved.lacks_children:
        if child in declared:
            way_out = "restart the node to start it again, or remove it from the tree"
            doubts.append(f"this backup lacks {child}, which is not running; {way_out}")
        else:
            doubts.append(f"this backup lacks {child}, which was in the file that it replaces")
    for child in saved.unchecked:
        doubts.append(f"could not check whether the data of {child} is missing; see `otp status`")
    for child in saved.other_data:
        doubts.append(f"{child} has another data folder than at the earlier backup")
    if saved.lacks_data:
        kept = f", so the earlier backup is kept as {saved.kept}" if saved.kept else ""
        warn(f"the data of {', '.join(saved.missing_data)} is missing{kept}; see `otp status`")
    elif saved.kept:
        doubts.append(f"the earlier file may hold more, so it is kept as {saved.kept}")
    add_notes(arguments, *(f"warning: {doubt}" for doubt in doubts))


def restore(arguments: argparse.Namespace) -> None:
    with connection_to(arguments.run_dir) as control:
        declared, _ = declared_by(control, as_started=False)
    with _all_children(arguments) as (call, children, _):
        summary = archive.restore(call, children, arguments.restore, arguments.without or ())
    for path, counts in summary.left_out.items():
        warn(f"left out {path}, which is no durable child of this node ({counts})")
    for child in children:
        if child not in summary.children:
            add_notes(arguments, f"warning: this backup lacks {child}, so that was not restored")
    _print_summary(arguments, summary, f"restored the data of {summary.time:%Y-%m-%d %H:%M:%S %Z}")
    if summary.lacks_data:
        warn("this backup was made while data was missing; look for a *.kept-* file beside it")
    warn_of_mismatches(arguments, summary.children)
    if RunOptions.of(declared.fixed).only:
        warn(
            "this node runs with --only, so its other children and their schedules do not start "
            "by themselves; restart it without that option"
        )


@contextmanager
def _all_children(arguments: argparse.Namespace) -> Iterator[tuple[Call, list[str], list[str]]]:
    """Yields a way to call the node, its running durable children, and its declared ones."""
    with connection_to(arguments.run_dir) as control:
        children, stopped = durable.all_children(control)
        declared = durable.declared_children(control)
    if not children:
        stopped += declared
    if stopped:
        text = f"{stopped[0]} has durable data, but is not running"
        raise OtpError(f"{text}; start it, since a backup covers all durable children")
    if not children:
        raise OtpError("this node has no durable child; choose another with --name")

    with closing(client_of(arguments)) as client:
        call = partial(client.call, timeout=arguments.timeout or SHARD_SECONDS)
        yield call, [*children], declared


def _print_summary(arguments: argparse.Namespace, summary: archive.Summary, last: str) -> None:
    children = {path: msgspec.structs.asdict(one) for path, one in summary.children.items()}
    lines = [f"{path}: {counts}" for path, counts in summary.children.items()]
    left_out = {path: msgspec.structs.asdict(one) for path, one in summary.left_out.items()}
    answer = msgspec.structs.asdict(summary) | {"children": children, "left_out": left_out}
    print_answer(arguments, answer, *prose(*lines, last))
