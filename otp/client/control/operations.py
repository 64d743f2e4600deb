"""Restart and reload for programs, which get a result or an exception where a command prints."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext

import msgspec

from otp.client.control.declared_tree import declared_by
from otp.client.control.diff import DiffLine
from otp.client.control.lifecycle import Lifecycle
from otp.client.control.node_code import as_node_names, usable_origin
from otp.client.control.reload import check_project, code_notes, compare, extent_of, reload
from otp.client.nodes.control_connection import ControlConnection
from otp.client.starting.fixed_options import cluster_of, option_notes
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.requests import ChildNews, Declared
from otp.core.tree import WireSupervisor
from otp.spec import facts
from otp.spec.checks import check_for_start
from otp.spec.loader import load
from otp.spec.tree import Supervisor


class Restarted(msgspec.Struct, frozen=True):
    """The result of `Node.restart`.

    `paths` are the full paths that were selected, and `steps` lists each stop and start in order.
    `notes` mention matching children that stay stopped, and workers that keep old code.
    """

    paths: list[str]
    steps: list[ChildNews]
    notes: list[str]


class Reloaded(msgspec.Struct, frozen=True):
    """The result of `Node.reload`: the applied `changes`, and the `notes` of `otp reload`."""

    changes: list[DiffLine]
    notes: list[str]


def restart(
    control: ControlConnection,
    paths: Sequence[str],
    seconds: float,
    *,
    rolling: bool,
    pause: float | None,
    new_code: bool,
    skip_data_check: bool,
    allow_retries: bool = False,
) -> Restarted:
    """Restarts children, checks that they stay up, and collects the steps. Raises OtpError."""
    steps: list[ChildNews] = []
    notes: list[str] = []
    lifecycle = Lifecycle(
        control, seconds, steps.append, new_code=new_code, skip_data_check=skip_data_check
    )
    targets = lifecycle.restart_paths(paths, rolling=rolling, pause=pause, on_note=notes.append)
    lifecycle.confirm(allow_retries=allow_retries)
    return Restarted([target.row.path for target in targets], steps, notes)


def file_of(run_dir: str) -> str:
    """Returns the file that a node was started from. Raises OtpError if there is none."""
    mark = run_marker.read(run_dir)
    if mark is None or not mark.file:
        raise OtpError("this node was not started from a file; pass a tree or a file to `reload`")
    return mark.file


def reload_from(
    control: ControlConnection,
    source: Supervisor | str | os.PathLike[str],
    tree: str | None,
    seconds: float,
    *,
    is_guessed: bool,
    new_code: bool,
    skip_data_check: bool,
) -> Reloaded:
    """Changes the node's tree to `source`. Raises SpecError, OtpError.

    `is_guessed`: the program has not said which node it means.
    """

    def check_folder(node: str, declared: Declared, new: WireSupervisor) -> list[str]:
        if isinstance(source, Supervisor) or not is_guessed:
            return []
        return check_project(os.fspath(source), node, declared, new, f"use otp.connect({node!r})")

    def build(environ: Mapping[str, str]) -> Supervisor:
        if not isinstance(source, Supervisor):
            return load(as_node_names(control, os.fspath(source)), tree=tree, environ=environ)
        if tree is not None:
            raise ValueError("`tree` only applies to YAML files; leave it out")
        declared, _ = declared_by(control, as_started=False)
        origin = usable_origin(control, declared)
        given = {"cluster": cluster_of(declared)}
        if origin and (origin.release or origin.python):  # `otp.start` may have had the options
            place = {"release": origin.release or None, "python": origin.python or None}
            check_for_start(source, {**given, **place}, environ)
        else:
            check_for_start(source, given, None)
        return source

    if new_code:
        facts.forget_all()
    with nullcontext() if isinstance(source, Supervisor) else _importing_beside(source):
        diff = compare(control, build, check_folder)
    if diff.options or not isinstance(source, Supervisor):  # `otp.start` may have had the options
        diff.notes += option_notes(diff.declared, diff.options)
    diff.notes += code_notes(control, diff, new_code=new_code)
    notes: list[str] = []
    result = reload(
        control,
        diff,
        seconds,
        new_code=new_code,
        skip_data_check=skip_data_check,
        on_note=notes.append,
    )
    if result.problem:
        problem = "; ".join(filter(None, (result.problem, extent_of(result))))
        raise OtpError("; ".join((problem, *notes)))
    return Reloaded(diff.changes, [*diff.notes, *notes])


@contextmanager
def _importing_beside(file: str | os.PathLike[str]) -> Iterator[None]:
    """Finds the modules next to a file, as commands do, without a lasting change of `sys.path`."""
    folder = os.path.dirname(os.path.abspath(file))
    sys.path.insert(0, folder)
    try:
        yield
    finally:
        sys.path.remove(folder)
