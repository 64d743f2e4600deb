"""Moves a log with several copies to `LOG_FORMAT`, once all of them can read it.

Until then the writer saves no `JobRow`, since that would stop an older copy. The log records the
format, so a copy that is away afterwards holds nothing up.
"""

from __future__ import annotations

import math
import time
from typing import Any

from msgspec.structs import replace

from otp.core.errors import Undecodable
from otp.durable.cluster.health_poller import ask_all
from otp.durable.requests import GetFormat
from otp.durable.rows import LOG_FORMAT
from otp.durable.shard_copy import ShardCopy
from otp.durable.state.commands import WAITS_FOR_FORMAT
from otp.worker.gen_server import GenServer

ASK_SECONDS = 0.5
"""The time between two rounds of queries."""
ANSWER_SECONDS_MAX = 1.0
PATIENCE_SECONDS = 3.0
"""For so long, calls wait for a copy that does not answer, since it may be starting."""
_OPTIONS = "a job with `name`, `attempts` or `then` needs a later otp on all copies of its shard"


class FormatWatch:
    """Sets `format_problem` for the shard `server`."""

    def __init__(self, server: GenServer, copy: ShardCopy) -> None:
        self._server = server
        self._copy = copy
        self._confirmed: list[str] | None = None  # the other members, if all is well with them
        self._ask_at = 0.0
        self._patient_until = math.inf
        copy.commands.format_problem = WAITS_FOR_FORMAT

    def follow(self) -> bool:
        """Asks the other copies if it is time. Returns whether it has to be called again soon."""
        copy = self._copy
        if not copy.commands.writes or copy.other_members == self._confirmed:
            return False
        if copy.table.notes.format >= LOG_FORMAT:
            self._end_wait("")
        if (now := time.monotonic()) >= self._ask_at:
            self._ask_at = math.inf
            self._patient_until = min(self._patient_until, now + PATIENCE_SECONDS)
            addresses = {node: f"{self._server.path}@{node}" for node in copy.other_members}
            ask_all(self._server, addresses, GetFormat(), ANSWER_SECONDS_MAX, self._decide)
        return True

    def _end_wait(self, problem: str) -> None:
        if self._copy.commands.format_problem == WAITS_FOR_FORMAT:
            self._copy.commands.format_problem = problem

    def _decide(self, replies: dict[str, Any]) -> None:
        copy = self._copy
        self._ask_at = time.monotonic() + ASK_SECONDS
        if not copy.commands.writes or replies.keys() != {*copy.other_members}:
            return

        older = [node for node, reply in replies.items() if _is_older(reply)]
        silent = [node for node, reply in replies.items() if isinstance(reply, Exception)]
        if older:
            copy.commands.format_problem = f"{_OPTIONS}; upgrade {', '.join(sorted(older))}"
        elif silent and copy.table.notes.format < LOG_FORMAT:
            if time.monotonic() >= self._patient_until:
                self._end_wait(f"{_OPTIONS}; start {', '.join(sorted(silent))} once with it")
        else:
            if copy.table.notes.format < LOG_FORMAT:
                copy.table.write(replace(copy.table.notes, format=LOG_FORMAT))
            copy.commands.format_problem = ""
            self._confirmed = copy.other_members


def _is_older(reply: object) -> bool:
    """A reader of format 1 does not know the request."""
    return isinstance(reply, Undecodable) or (isinstance(reply, int) and reply < LOG_FORMAT)
