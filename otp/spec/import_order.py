"""Imports the code of a tree in the order of a node, in a short-lived process.

The side effects of `preload` are meant for the node: it could not bind a port or take a lock that
the checking program still holds. And the program may lack the libraries of a release. Only names go
to that process, and only `Facts` come back.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from functools import partial

from otp.core.imports import importer, outside_modules
from otp.core.protocol.frames import Place
from otp.core.protocol.release import Code
from otp.spec import check_process
from otp.spec.facts import Facts, ModuleFacts, Query

IMPORT_SECONDS_MAX = 120.0
"""Timeout for all imports together. A node has as long to start."""

Answers = tuple[list[Facts], dict[str, str]]
"""The facts for each query, and the error of each `preload` module that has raised one."""


def ask(
    queries: Sequence[Query],
    environ: Mapping[str, str] | None = None,
    code: Code | None = None,
    *,
    preloads: bool = True,
    extension: float = 0.0,
) -> Answers:
    """Imports these names in order, from `code` or else from `sys.path`. Raises NoAnswer.

    Without `preloads`, it only looks for the modules of `preload`. See `import_limit` for
    `extension`.
    """
    environ = importer.without_python_path(os.environ if environ is None else environ)
    job = partial(answer, queries, preloads=preloads, is_release=code is not None)
    if code is None:
        setting = check_process.Setting(tuple(sys.path), environ)
        job = partial(job, places=outside_modules.of_program())
    else:
        setting = check_process.Setting(code.path, environ, python=code.python)
    return check_process.run(job, setting, IMPORT_SECONDS_MAX + extension)


def answer(
    queries: Sequence[Query],
    *,
    preloads: bool = True,
    is_release: bool = False,
    places: Mapping[str, Place] | None = None,
) -> Answers:
    """Does the work of `ask`, in the short-lived process."""
    outside_modules.install(places or {})
    if is_release:
        check_process.ignore_bytecode()
    answers = []
    failures = {}
    for kind, name in queries:
        check_process.announce(name)
        facts = kind(name)
        if preloads and kind is ModuleFacts and not facts.problem:
            try:
                importer.import_module(name)
            except LookupError as error:
                failures[name] = str(error)
        answers.append(facts)
    for facts in answers:
        facts.detach()
    return answers, failures
