"""Checks the health of this node regularly, so that the other nodes can show it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from otp.core.cluster import NodeReport
from otp.core.reactor import Reactor
from otp.supervisor.supervisor import Respond, SupervisorRunner


class Reporter:
    """Keeps the `current` report of a node up to date."""

    def __init__(
        self,
        reactor: Reactor,
        supervisors: SupervisorRunner,
        ask: Callable[[Any, Respond], None],
        changed: Callable[[], None],
    ) -> None:
        self.current = NodeReport()
