"""Compares all answers with the logs, after the last fault."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import msgspec

from ballot.client import RETRYABLE, Elections, new_id
from ballot.demo.audit import LogAuditor
from ballot.demo.load import Receipt
from ballot.election.messages import CastBallot, CloseElection, Recorded, Refused
from ballot.requests import Outcome, Projected
from otp.replication.messages import Entry
from tests.chaos.load import OFFICER, Answered
from tests.simulation.history import History, Violation
from tests.simulation.memory import MemoryStore

READ_SECONDS_MAX = 60.0
"""Limit for reading one log."""


class Findings(msgspec.Struct, frozen=True):
    """What an audit of one election has found.

    - lost: acknowledged ballots that are not in the log where their answer says
    - duplicated: ballots that are in the log twice
    - faults: everything else, as text
    """

    lost: int
    duplicated: int
    faults: tuple[str, ...]


async def audit_election(
    key: str,
    clients: Mapping[str, Elections],
    answered: Sequence[Answered],
    closed: Recorded | Refused | None = None,
) -> Findings:
    """Closes an election unless it is `closed`, and reads the log of each copy.

    `clients` are those of the five nodes.
    """
    if closed is None:
        command = CloseElection(command_id=new_id(), key=key, actor=OFFICER)
        closed = await next(iter(clients.values())).command(command)
    assert isinstance(closed, Recorded), closed
    logs = await asyncio.gather(
        *(_read_log(client, key, node, closed.position) for node, client in clients.items())
    )
    auditors = [_auditor(log) for log in logs]
    receipts = {
        each.request.command_id: Receipt(
            each.request.ballot, each.answer.position, each.answer.leaf
        )
        for each in answered
        if isinstance(each.request, CastBallot) and isinstance(each.answer, Recorded)
    }
    audits = [auditor.audit(receipts) for auditor in auditors]
    faults = [f"{key}: {fault}" for audit in audits for fault in audit.problems]
    if len({audit.head for audit in audits}) > 1:
        ends = ", ".join(f"{n}: {a.last}" for n, a in zip(clients, auditors, strict=True))
        faults.append(f"{key}: the copies are not equal: {ends}")
    else:
        try:
            check_answers(logs[0], answered)
        except Violation as violation:
            faults.append(f"{key}: {violation}")
    return Findings(
        max(audit.lost for audit in audits),
        max(audit.duplicated for audit in audits),
        tuple(faults),
    )


def _auditor(log: Sequence[Entry]) -> LogAuditor:
    auditor = LogAuditor()
    for entry in log:
        auditor.add(entry)
    return auditor


async def _read_log(client: Elections, key: str, node: str, end: int) -> list[Entry]:
    """Reads the log of one copy up to a position. Raises TimeoutError."""
    log: list[Entry] = []
    deadline = time.monotonic() + READ_SECONDS_MAX
    while len(log) < end:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{key}: {node} has returned {len(log)} of {end} entries")
        with suppress(*RETRYABLE):  # a damaged copy is being refilled
            log += (await client.log_part(key, node, len(log))).entries
    return log[:end]


def check_answers(log: list[Entry], answered: Sequence[Answered]) -> None:
    """Checks all answers against the log. Raises Violation."""
    history, store = History(), MemoryStore()
    store.entries = log
    history.commit(store, len(log) - 1, "the log")  # without the end of the election
    for number, each in enumerate(answered):
        request: Any = each.request
        match each.answer:
            case Recorded() as recorded:
                history.called(request.command_id, each.sent, reads=False)
                history.recorded(request, recorded, each.received)
            case Refused() as refused:
                history.refused(request, refused, each.since)
            case Outcome(status):
                history.called(number, each.sent, reads=True)
                history.read(number, status, each.since, each.received)
            case Projected() as projected:
                history.projected(projected, request)
    history.check_order()
