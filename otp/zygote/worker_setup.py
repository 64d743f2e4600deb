"""Runs before a worker's own code: the imports that the zygote has left to it, and `setup`."""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
from functools import partial

import msgspec

from otp.core.imports import importer
from otp.core.protocol.frames import Spawn
from otp.core.system.linux import is_confined
from otp.worker.exit_reasons import crash_reason
from otp.zygote import debugger


class SetupError(Exception):
    """This worker lacks the node's `preload` or `setup`, or must not start; the text says why."""


class WorkerSetup(msgspec.Struct, frozen=True):
    """Runs a node's `setup` in a worker, after the imports that the zygote could not share.

    The modules in `reopened` leave something open, and may read `variables`. They must find the
    same files as in the zygote, so a worker imports them in the node's `folder`, as its user.
    `terminal` is for `breakpoint()`. `reasons` says why each module is not shared. Those in
    `patching` apply gevent's patches. `refusal` says why no worker may start.
    """

    preload: tuple[str, ...] = ()
    function: str = ""
    reopened: frozenset[str] = frozenset()
    variables: frozenset[str] = frozenset()
    folder: bytes = b""
    terminal: str = ""
    reasons: dict[str, str] = {}
    patching: frozenset[str] = frozenset()
    refusal: str = ""

    @property
    def function_module(self) -> str:
        """The module of `setup`, or an empty text."""
        return self.function.partition(":")[0]

    def early(self, *modules: str) -> list[str]:
        """Returns the modules that a new interpreter imports before it changes folder and user."""
        return [name for name in modules if name in sys.modules or name in self.reopened]

    def run(self, spawn: Spawn) -> None:
        """Prepares this worker. Raises SetupError, or any error of the worker's own module."""
        if self.refusal:
            raise SetupError(self.refusal)

        self._set_breakpoint_hook(spawn)
        for name in self.preload:
            try:
                self._import(name, spawn)
            except (Exception, SystemExit) as error:
                raise SetupError(f"preload: {importer.import_failure(name, error)}") from error
        if self.function:
            try:
                self._import(self.function_module, spawn)
                importer.find(self.function)()
            except (Exception, SystemExit) as error:
                text = f"setup {self.function} failed: {crash_reason(error).text}"
                raise SetupError(text) from error
        for name in spawn.child.modules:
            if name in self.reopened:
                self._import(name, spawn)

    def _set_breakpoint_hook(self, spawn: Spawn) -> None:
        if not has_own_debugger(spawn) and sys.breakpointhook is sys.__breakpointhook__:
            sys.breakpointhook = partial(debugger.stop_here, self.terminal, spawn.path)

    def _import(self, name: str, spawn: Spawn) -> None:
        if name in sys.modules:
            return
        child = spawn.child
        with contextlib.ExitStack() as stack:
            if child.cwd and name in self.reopened and not is_confined(child):
                with contextlib.suppress(FileNotFoundError):  # a deploy has removed the folder
                    stack.enter_context(contextlib.chdir(self.folder))
            importlib.import_module(name)


def has_own_debugger(spawn: Spawn) -> bool:
    """Returns whether the user has chosen a debugger for a worker, or has given it its input."""
    limits = spawn.child.limits
    return bool(os.environ.get("PYTHONBREAKPOINT") or (limits is not None and limits.stdin))


current = WorkerSetup()
"""The zygote sets it, and passes it on to each new interpreter."""
