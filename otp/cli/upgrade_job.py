"""Does for `otp upgrade` all that `otp run` does before it becomes the node.

The command runs it as `python -m otp.cli.upgrade_job FD`, with the node's variables and in the
node's folder, since the tree depends on both. The file FD has the `Order`, and gets the `Prepared`.
"""

from __future__ import annotations

import argparse
import copy
import importlib
import math
import os
import signal
import sys
from contextlib import closing

import msgspec
from msgspec.structs import replace

from otp.cli import previous_release
from otp.cli.command import UsageError
from otp.cli.run import completed, file_words, node_name, tree_of
from otp.client import start
from otp.client.control.previous_release import can_withhold, dies_of_timer, stating
from otp.client.control.run_options import RunOptions
from otp.client.control.tree_file import differs
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import NODE_DIR
from otp.client.projects.origin import Origin, changed_variables
from otp.client.starting.fixed_options import changed_options
from otp.client.starting.upgradable import Launch, moves_run_dir, needing_restart
from otp.core.errors import OtpError, Problem, SpecError
from otp.core.imports import importer
from otp.core.node_files import run_marker
from otp.core.requests import Declared, GetDeclared, GetReleases
from otp.core.tree import LogConfig
from otp.node.logger import make_log_folder
from otp.releases.save import THEN_RESTART
from otp.spec.scaling import unedited, with_scaling
from otp.spec.tree import LogOptions, NodeOptions
from otp.spec.withheld import undecided_children
from otp.upgrade.handover import Version


class Order(msgspec.Struct, frozen=True):
    """The job ends itself after `seconds`, in case the command is killed while an import hangs."""

    run_dir: str
    seconds: float


class Prepared(msgspec.Struct, frozen=True):
    """The encoded `Version`, or else the `mistakes` in the tree, or a `refusal` and its remedy.

    The command prints the `warnings` before the upgrade, and the `notes` after it.
    """

    version: bytes = b""
    warnings: list[str] = []
    notes: list[str] = []
    mistakes: list[Problem] = []
    refusal: str = ""
    remedy: str = ""


def prepare(run_dir: str) -> Prepared:
    """Loads the node's tree again, and makes the configuration for this version from it."""
    with closing(ControlConnection.of(run_dir)) as control:
        declared: Declared = control.ask(GetDeclared(as_started=True))
        has_sources = not control.ask(GetReleases()).problem
    origin = Origin.of(declared.fixed)
    launch = Launch.of(declared.fixed)
    mark = run_marker.read(run_dir)
    if origin is None or launch is None or mark is None:
        raise OtpError(f"{run_dir} is no longer the run directory of this node")

    environ = dict(os.environ)
    arguments = argparse.Namespace(file=origin.source, tree=origin.tree)
    tree = tree_of(arguments)
    options = tree.node or NodeOptions()

    fields = needing_restart(declared, options, changed_options(declared, options))
    if moves_run_dir(options, run_dir):
        fields.append("run_dir")
    if fields:
        names = ", ".join(f"node.{field}" for field in fields)
        refusal = f"running programs cannot follow this change of {names}"
        return Prepared(refusal=refusal, remedy="undo it, or restart the node")
    if not can_withhold(declared) and (undecided := ", ".join(undecided_children(tree))):
        return Prepared(
            refusal=f"this version withholds the node's environment variables from a child with "
            f"another `user`, which {undecided} may need",
            remedy="add `inherit_env: true` to keep them, or `inherit_env: false` if `env` and "
            "`env_file` have all that is needed; no reload is necessary",
        )
    with closing(ControlConnection.of(run_dir)) as control:
        obstacles = previous_release.obstacles(control, tree)
        warnings = previous_release.surprises(control, tree)
    if obstacles:
        refusal = "this version would stop children that work today"
        return Prepared(refusal=refusal, remedy="\n".join(map(str, obstacles)))
    if differs(declared, tree):
        refusal = f"{origin.source} differs from the running tree"
        return Prepared(refusal=refusal, remedy="see `otp diff`, and use `otp reload` first")

    run_options = RunOptions.of(declared.fixed)
    notes: list[str] = []
    config = start.make_config(
        run_options.applied_to(tree),
        log=launch.log,
        saves_code=True,
        keeps_logs=True,
        warn=notes.append,
        name=mark.name,
        logs=options.logs or LogOptions(),
        file=mark.file,
        is_project=mark.is_project,
        reload=file_words(arguments) if launch.reloads else (),
        in_use=run_dir,
    )
    # A boot goes on without saved sources. But this node would lose its deploys and rollbacks.
    if has_sources and config.code is not None and config.code.problem:
        problem = config.code.problem.removesuffix(THEN_RESTART)
        return Prepared(refusal=problem, remedy="repeat `otp upgrade` after that")
    config = replace(config, detached=launch.detached, is_unnamed=launch.is_unnamed)
    config = completed(config, arguments, run_options, changed_variables(environ, os.environ))
    file_sizes = unedited(declared.file_sizes, config.root)
    root = with_scaling(config.root, declared.tree, file_sizes)
    config = replace(config, root=root, file_sizes=file_sizes)
    try:
        make_log_folder(config.logs or LogConfig())
    except OSError as error:
        return Prepared(refusal=str(error), remedy="correct `logs.dir` under `node:`")

    if node_name(tree) not in (None, mark.name):
        notes.append(f"the node keeps the name {mark.name} until it restarts")
    if not can_withhold(declared) and stating(config.root, False):
        notes.append(
            "a running program with `inherit_env: false` keeps the node's variables until its "
            "next start; see `otp restart`"
        )
    version = Version.here(config, importer.with_python_path() | {NODE_DIR: run_dir})

    # A module that crashes its process must do so here, since the programs end with the zygote.
    for module in () if config.python else config.preload:
        try:
            importlib.import_module(module)
        except Exception as error:
            refusal = f"cannot import {module}, which `node.preload` names: {error!r}"
            return Prepared(refusal=refusal, remedy="repair or install that module")
    if dies_of_timer(origin.otp_version):
        refusal = "a module sets an interval timer at its import, which would kill the programs"
        return Prepared(refusal=refusal, remedy="restart the node instead")
    return Prepared(msgspec.msgpack.encode(version), [*map(str, warnings)], notes)


def _without_dead_end(problem: Problem) -> Problem:
    """An upgrade would refuse a new `node.python`."""
    return copy.replace(problem, message=problem.message.replace(importer.OR_OTHER_PYTHON, ""))


def main() -> None:
    """Replaces the order in the file by the answer."""
    with os.fdopen(int(sys.argv[1]), "r+b") as file:
        file.seek(0)
        order = msgspec.msgpack.decode(file.read(), type=Order)
        signal.alarm(math.ceil(order.seconds))
        importer.restore_python_path()
        try:
            prepared = prepare(order.run_dir)
        except SpecError as error:
            prepared = Prepared(mistakes=[*map(_without_dead_end, error.problems)])
        except (OtpError, OSError, UsageError) as error:
            prepared = Prepared(refusal=str(error))

        file.seek(0)
        file.truncate()
        file.write(msgspec.msgpack.encode(prepared))


if __name__ == "__main__":
    main()
    os._exit(0)  # an import may have started a thread that never ends
