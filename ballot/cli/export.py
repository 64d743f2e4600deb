"""`ballot export`: writes the ballots of a closed election, so that others can count them."""

from __future__ import annotations

import argparse
import asyncio
import itertools
import shlex
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from ballot.actors.counting import CountedLog
from ballot.actors.ledger import UnknownEvent
from ballot.cli.command_line import ConsoleError
from ballot.cli.console import KEY_HELP, ConsoleSession, check_method, checked, connects
from ballot.client import RETRYABLE
from ballot.election.messages import Refused
from ballot.election.opening import OPENS_ENVELOPES
from ballot.files.export.folder import save
from ballot.i18n.numbers import count
from ballot.timeouts import scaled
from otp.replication.messages import verified

LOG_SECONDS_MAX = scaled(120.0)
"""Limit for reading the whole log."""
POLL_SECONDS = 0.05

HELP = """The export does not reveal who voted or when. Anyone can count it with
`ballot count DIR`, even without a cluster."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot export`."""
    export = parsers["export"]
    connects(export, _export, HELP)
    export.add_argument("key", metavar="KEY", help=KEY_HELP)
    export.add_argument(
        "folder", type=Path, metavar="DIR", help="the folder to create for the export"
    )


async def _export(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    key, folder = arguments.key, arguments.folder
    if folder.exists():
        raise ConsoleError(f"{folder} already exists; choose a new folder")
    try:
        counted = await _closed_election(session, key)
    except UnknownEvent as error:
        raise ConsoleError(f"{key}: {error}") from None
    check_method(key, counted.definition)
    data = counted.exported(folder, key)
    save(data)
    next_ = f"next: ballot count {shlex.quote(str(folder))}"
    answer = {"ballots": data.turnout, "folder": str(folder)}
    session.show(answer, f"wrote {count(data.turnout, 'ballot')}; {next_}")


async def _closed_election(session: ConsoleSession, key: str) -> CountedLog:
    """Reads an election from the log of one of its copies. Raises ConsoleError."""
    outcome = await session.elections.outcome(key)
    if isinstance(outcome, Refused) and outcome.reason == "no_such_election":
        raise await session.missing(key, "; create it first")
    stats = checked(outcome).status
    if stats.status == "opening":
        raise ConsoleError(f"{key}: {OPENS_ENVELOPES}")
    if stats.status not in ("closed", "certified"):
        raise ConsoleError(
            f"{key}: the election is {stats.status}; its ballots can only be exported once it is "
            "closed"
        )
    nodes = dict((await session.records()).records)[key].members
    counted, log_part = CountedLog(), session.elections.log_part
    deadline = time.monotonic() + LOG_SECONDS_MAX
    for node in itertools.cycle(nodes):
        with suppress(*RETRYABLE):  # the next copy continues if this one does not answer
            while entries := (await log_part(key, node, counted.last.position)).entries:
                for entry in entries:
                    if not verified(entry, counted.last):
                        raise ConsoleError(f"{key}: entry {entry.position} on {node} is damaged")
                    counted.add(entry)
        if counted.election.version >= stats.version:
            return counted
        if time.monotonic() > deadline:
            raise ConsoleError(
                f"{key}: timed out before any copy had sent the complete log; try again"
            )
        await asyncio.sleep(POLL_SECONDS)
    raise AssertionError("an election has copies")
