"""Fails the calls of a script's actor that may be wrong: see `otp.core.variables.copies`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from otp.core.script import Program
from otp.core.variables.copies import CopyCheck
from otp.worker.hooks.call_hooks import CallHook, add_hook


class CopiedVariables(CallHook):
    """Looks after each call whether a copy has changed."""

    def __init__(self, program: Program) -> None:
        self._program = program

    @contextmanager
    def run(self, method: str, headers: dict[str, str]) -> Iterator[None]:
        check = CopyCheck.before_call(self._program)
        yield
        check.after_call(self._program.used)


def watch_copies(program: Program) -> None:
    """Call this before the actor's `__init__`, which may change a copy too."""
    CopyCheck.before_call(program)
    add_hook(CopiedVariables(program))
