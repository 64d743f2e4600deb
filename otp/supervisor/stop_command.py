"""Describes the process that runs the `stop_command` of a program.

The command is a process of its own, so the zygote kills its orphans. The spawner kills it together
with the program, and reports the program's exit only when both are gone.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from otp.core.messages import Reason
from otp.core.tree import WireChild


def spec_for(spec: WireChild, folder: str) -> WireChild:
    """Returns the spec of the command, for a program that runs with `spec` in `folder`."""
    return WireChild(
        spec.id,
        kind="stop_command",
        command=spec.stop_command,
        env=spec.env,
        inherit_env=spec.inherit_env,
        cwd=folder,
        limits=spec.limits and replace(spec.limits, stdin=""),  # the input is the program's
        logs=spec.logs,
        stop_signal=spec.stop_signal,
    )


class Owner:
    """The `ProcessOwner` of the command, which passes on the reason of its exit."""

    def __init__(self, exited: Callable[[Reason], None]) -> None:
        self._exited = exited

    def process_started(self, process: object) -> None:
        """Only the exit matters."""

    def process_ignored(self, process: object) -> None:
        """Only the exit matters."""

    def process_exited(self, process: object, reason: Reason) -> None:
        self._exited(reason)
