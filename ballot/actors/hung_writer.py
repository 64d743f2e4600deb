"""Lets a follower notice a writer that waits for a hung disk.

Such a process survives the SIGKILL of its node, so no monitor fires. Copies in RAM cannot hang
like this, and are spared the timer. A wrong suspicion is safe: each take-over has its own epoch.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import otp
from ballot.requests import copy_address
from otp.copies.copy_requests import GetCopy
from otp.copies.copy_server import CopyServer
from otp.replication.events import CopyDown
from otp.replication.follower import FollowerMachine

ASK_SECONDS = 3.0
SILENT_SECONDS_MAX = 6.0
"""Longer than the heartbeat of a copy, so only a writer that should be dead is suspected."""


class AskWriter(otp.Message, frozen=True):
    """The timer of `ask_writer`."""


def ask_writer(server: CopyServer) -> None:
    """Asks for a sign of life, and sets the timer for the next question."""
    server.send_after(ASK_SECONDS, AskWriter())
    machine = server.copy.machine
    if isinstance(machine, FollowerMachine) and (writer := machine.candidate.reachable_writer):
        address, then = copy_address(server.key, writer), partial(_answered, server, writer)
        with suppress(otp.Overloaded):
            server.send_request(address, GetCopy(server.key), then, timeout=SILENT_SECONDS_MAX)


def _answered(server: CopyServer, writer: str, reply: object, error: Exception | None) -> None:
    if isinstance(error, otp.CallTimeout):
        server.copy.take(CopyDown(writer))
