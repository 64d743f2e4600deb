"""Tells a terminal what a slow command is waiting for."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from otp.cli.command import OK, complain, connection_to
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.updates import activity, list_updates, title
from otp.core.errors import OtpError
from otp.core.requests import NodeInfo
from otp.core.states import state_name, state_of

SILENT_SECONDS_MAX = 3.0
"""After this time, and then as often, a command looks at what the node is doing."""


@contextmanager
def telling_terminal(run_dir: str) -> Iterator[None]:
    """Within the block, each thing that the node is busy with gets one line."""
    is_over = threading.Event()

    def tell() -> None:
        told: set[str] = set()
        while not is_over.wait(SILENT_SECONDS_MAX):
            with suppress(OtpError, OSError):  # the command reports a lost node itself
                lines = [line for line in _activities(run_dir) if line not in told]
                told.update(lines)
                if not is_over.is_set():
                    complain(OK, *lines)

    if sys.stderr is not None and sys.stderr.isatty():
        threading.Thread(target=tell, daemon=True).start()
    try:
        yield
    finally:
        is_over.set()


def _activities(run_dir: str) -> list[str]:
    with connection_to(run_dir) as control:
        infos = list_updates(control, ANSWER_SECONDS_MAX)
        updates = [f"{title(info)}: {activity(info)}" for info in infos if not info.has_ended]
        if updates:
            return updates
        return [
            f"{row.path} is still {state_of(row).text}"
            for row in control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
            if row.pid and state_name(row) in ("starting", "unready", "stopping")
        ]
