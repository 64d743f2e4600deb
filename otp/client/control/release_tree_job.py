"""Loads and checks a tree with the code of a new release, on behalf of `release_tree`.

It runs in a short-lived process with the interpreter, path and variables of that release.
"""

from __future__ import annotations

import copy
import os
import sys
from collections.abc import Iterator, Mapping
from types import FunctionType
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from otp.client.control.inherit_env import withheld_notes
from otp.client.control.production import production_notes
from otp.client.control.reload import align
from otp.client.control.run_options import RunOptions
from otp.client.control.singletons import encode_for
from otp.client.control.variables import Variables
from otp.client.projects.origin import Origin
from otp.client.starting.fixed_options import option_notes
from otp.core import pickling
from otp.core.errors import OtpError, Problem, SpecError
from otp.core.imports import importer
from otp.core.protocol.release import Code, is_within, moved
from otp.core.requests import Declared
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec import check_process, facts, import_order, next_release
from otp.spec.checks import check, import_extension, queries_about
from otp.spec.facts import StartFacts
from otp.spec.loader import load, look_up_tree
from otp.spec.replicas import expanded
from otp.spec.tree import NodeOptions, Supervisor

OF_RELEASE = ("preload", "setup")
"""The options of a node that a deploy applies."""


class ReleaseTree(msgspec.Struct, frozen=True):
    """The tree and the options for a deploy. None keeps what the node has."""

    tree: WireSupervisor | None = None
    notes: list[str] = []
    preload: tuple[str, ...] | None = None
    setup: str | None = None


class Reading(NamedTuple):
    """The inputs for reading a node's tree again during a deploy.

    `code` is the new release. `environ` is the node's environment, `shell` the caller's.
    """

    declared: Declared
    origin: Origin
    code: Code
    environ: Mapping[str, str]
    shell: Mapping[str, str]


def read(reading: Reading) -> ReleaseTree | list[Problem]:
    """Reads the node's FILE again, and checks it against the code of this process."""
    declared, origin, code, environ, shell = reading
    folder = code.folder if os.path.islink(origin.release) else ""
    _enter(code)
    if folder:
        next_release.links[origin.release] = folder
    variables = Variables({**shell, **environ})
    file = os.path.normpath(os.path.join(origin.cwd, origin.source))
    bypasses_link = bool(folder) and is_within(file, origin.first)
    try:
        if origin.is_python:
            tree = _from_python(origin.source)
        else:
            source = moved(file, origin.first, folder) if bypasses_link else origin.source
            _import_all(load(source, tree=origin.tree, environ=variables, imports=False))
            tree = load(source, tree=origin.tree, environ=variables)
        new = encode_for(declared, RunOptions.of(declared.fixed).applied_to(tree))
    except SpecError as error:
        return [_in_folder(problem) for problem in error.problems]
    except OtpError as error:
        return [Problem(str(error))]
    # The paths of such trees have the new folder itself, in Python by way of `__file__`.
    if bypasses_link or origin.is_python:
        for link, target in code.links.items():
            new = through_link(new, target, link)
    options = tree.node or NodeOptions()
    notes = variables.notes(shell) + option_notes(declared, options, applied=OF_RELEASE)
    notes += production_notes(declared, tree) + withheld_notes(declared, tree)
    new = align(expanded(declared.tree), new)
    return ReleaseTree(new, notes, tuple(options.preload), options.setup or "")


def _enter(code: Code) -> None:
    # In an environment that all releases share, an editable install leads through the link.
    sys.path[:] = map(code.placed, sys.path)
    check_process.ignore_bytecode()


def _from_python(name: str) -> Supervisor:
    check_process.announce(name)
    tree = look_up_tree(name)
    check(tree, imports=False)
    _import_all(tree)
    check(tree)
    return tree


def _import_all(tree: Supervisor) -> None:
    """Imports in the order of a node. Raises OtpError for a broken `preload`."""
    if extension := import_extension(tree):
        check_process.extend_limit(import_order.IMPORT_SECONDS_MAX + extension)
    answers, failures = import_order.answer(queries_about(tree))
    if failures:
        raise OtpError(next(iter(failures.values())))
    facts.remember(answers)


def _in_folder(problem: Problem) -> Problem:
    """Names the file that has the mistake, since the link still leads to a good one."""
    return copy.replace(problem, file=problem.file and next_release.redirected(problem.file))


def through_link(value: Any, folder: str, link: str) -> Any:
    """Replaces a folder by its link in all paths of a spec."""
    match value:
        case str():
            return ":".join(moved(part, folder, link) for part in value.split(":"))
        case tuple():
            return tuple(through_link(item, folder, link) for item in value)
        case dict():
            return {key: through_link(item, folder, link) for key, item in value.items()}
        case msgspec.Struct():
            return replace(value, **through_link(asdict(value), folder, link))
    return value


def verify(tree: WireSupervisor, preload: tuple[str, ...], code: Code) -> list[Problem]:
    """Checks a tree that has no file against the code of this process."""
    _enter(code)
    workers = [
        (path, spec, above)
        for path, spec, above in walk(tree, f"{tree.id}/")
        if isinstance(spec, WireChild) and spec.modules
        if not spec.modules[0].startswith("otp.")  # built in, or pickled from a script
    ]
    for module in (*preload, *(spec.modules[0] for _, spec, _ in workers)):
        check_process.announce(module)
        try:
            importer.import_module(module)
        except LookupError as error:
            return [Problem(str(error))]
    return [
        Problem(text, path=path)
        for path, spec, above in workers
        for text in _worker_problems(spec, above)
    ]


def _worker_problems(spec: WireChild, above: WireSupervisor) -> Iterator[str]:
    try:
        target, args, _ = pickling.loads(spec.payload)
    except Exception as error:  # unpickling can raise anything
        yield f"its `start` and `args` do not fit the new code: {error}"
        return
    start = StartFacts(target)
    if start.problem:
        yield start.problem
    elif isinstance(target, type | FunctionType) and not importer.is_importable(target):
        yield (
            f"{start.name} cannot be imported by its name, so its old code would run with the new "
            "modules: define it at the top level of a module"
        )
    elif start.is_durable != bool(above.durable) or start.is_server != (spec.kind == "server"):
        yield f"{start.name} is now another kind of worker: pass a new tree to `deploy`"
    elif start.is_durable:
        yield from start.durable_problems
    else:
        keys = [*args, "replica"] if spec.takes_replica else [*args]
        is_template = above.strategy == "simple_one_for_one"
        yield from (text for _, text in start.argument_problems(keys, partial=is_template))
