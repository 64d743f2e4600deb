"""Runs the checks on the rows of running children, from another process."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from otp.core.errors import OtpError, Undecodable
from otp.core.tree import FRONT
from otp.durable.backup import live
from otp.durable.checks.checking import ClassCheck, Finding, ReceiverCheck, receiver_of
from otp.durable.cluster.health import GetStats
from otp.durable.fit_record import FitStats
from otp.durable.requests import CompareFields
from otp.durable.rows import Later


def check_running(
    cls: Any, child: str, others: Iterable[str], call: live.Call, *, replaces: bool = False
) -> ClassCheck:
    """Reads the rows of a child, and the calls of the other durable children. Raises OtpError.

    If the class `replaces` the running one, it is not blamed for differences that both have.
    """
    senders = dict.fromkeys((child, *others))

    def compare(data: bytes, is_call: bool) -> tuple[set[str], set[str]]:
        try:
            unknown, missing = call(f"{child}/{FRONT}", CompareFields(0, data, is_call))
        except Undecodable:  # the running class cannot read it
            return set(), set()
        return unknown, missing

    def attempt() -> ClassCheck:
        check = ClassCheck(cls, child, compare if replaces else None)
        for sender in senders:
            for row in live.current_rows(call, sender, only_calls=sender != child):
                check.add(sender, row)
        return check

    return live.with_attempts(attempt)


def stranded_calls(
    sender: str, check_for: Callable[[str], ReceiverCheck | None], call: live.Call
) -> list[Finding]:
    """Returns the first problem of each receiver of a child's saved calls. Raises OtpError."""

    def attempt() -> list[Finding]:
        checks: dict[str, ReceiverCheck | None] = {}
        for row in live.current_rows(call, sender, only_calls=True):
            if not (isinstance(row, Later) and row.to):
                continue
            if (receiver := receiver_of(row)) not in checks:
                checks[receiver] = check_for(receiver)
            if check := checks[receiver]:
                check.add_call(sender, row)
        return [check.problems[0] for check in checks.values() if check and check.problems]

    return live.with_attempts(attempt)


def local_stats(call: live.Call, shards: Iterable[str]) -> list[FitStats]:
    """Asks the processes at these paths. Leaves out those that are down, or have no copy."""
    found = []
    for shard in shards:
        with suppress(OtpError):
            if (stats := call(shard, GetStats())) is not None:
                found.append(stats.fit)
    return found
