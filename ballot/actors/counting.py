"""Counts ballots in a process of its own, so that a long count does not delay an election.

Each node has one such process. It reads the log of the copy on its node.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path

from msgspec.structs import replace

import otp
from ballot.actors.ledger import decode_all
from ballot.actors.plugins import Projections
from ballot.election.counting import tally
from ballot.election.counting.result import Result
from ballot.election.messages import (
    Definition,
    ElectionClosed,
    EpochStarted,
    Event,
    LogEvent,
    Refused,
    Retry,
)
from ballot.election.opening import notes
from ballot.election.projections import SUMMARY, Summary
from ballot.election.rules import (
    WITH_ROLL,
    all_votes,
    ballots_counted,
    evolve,
    members_counted,
    roll_entries,
)
from ballot.election.state import BEFORE_RESULT, Election
from ballot.files.dataset import Dataset, Shares, exported
from ballot.replication.messages import START, Entry
from ballot.requests import GetLog, GetOutcome, Outcome, copy_address

ELECTIONS_MAX = 4
"""Elections whose state is kept. A retry then continues where the last attempt ended."""


class CountedLog:
    """The state of one election, made from its log, and its result."""

    def __init__(self) -> None:
        self.last = START
        self.projections = Projections({SUMMARY: Summary})
        self.election = Election()
        self.lot = ""  # unknown before the last ballot, and everybody can check it afterwards
        self.closed_at = 0
        """When voting closed, in milliseconds since 1970, or 0."""
        self._result: tuple[int, Result] | None = None

    def add(self, entry: Entry) -> None:
        """Adds the next entry of the log."""
        self._add(entry, [event for _, event in decode_all(entry)])

    def _add(self, entry: Entry, content: Sequence[LogEvent]) -> None:
        self.last = entry.id
        events = [event for event in content if not isinstance(event, EpochStarted)]
        for event in events:
            self._apply(event)
            if isinstance(event, ElectionClosed):
                self.lot, self.closed_at = entry.hash.hex(), event.at
        self.projections.apply(events)

    def _apply(self, event: Event) -> None:
        evolve(self.election, event)

    @property
    def definition(self) -> Definition:
        """The definition, which each closed election has."""
        assert self.election.definition is not None
        return self.election.definition

    @property
    def eligible(self) -> int | None:
        """How many voters are on the list. None: there is no list."""
        return len(self.election.roll) if self.definition.roll in WITH_ROLL else None

    @property
    def salt(self) -> bytes:
        """By share: what only communities know, and what the hashes of figures need.

        Few totals are possible: from a plain hash, a program finds them in seconds.
        """
        if not self.definition.by_share:
            return b""
        return sha256(
            b"".join([b"ballot shares/1\n", *sorted(roll_entries(self.election))])
        ).digest()

    @property
    def shares(self) -> Shares | None:
        """By share: what else a file with the ballots needs."""
        members, votes = members_counted(self.election), all_votes(self.election)
        return None if members is None or votes is None else Shares(members, votes, self.salt.hex())

    def exported(self, path: Path, key: str) -> Dataset:
        """Returns a closed election as others get it."""
        pairs = ((n, choice) for choice, n in ballots_counted(self.election).items())
        return exported(
            path,
            key,
            self.definition,
            pairs,
            eligible=self.eligible,
            lot=self.lot,
            changes=self.election.candidates,
            decisions=self.election.ties,
            slips=self.election.slips.counted,
            shares=self.shares,
        )

    @property
    def is_ready(self) -> bool:
        """Whether the log has all ballots. That of a follower can lack the last envelopes."""
        return self.election.status not in BEFORE_RESULT

    def outcome(self) -> Outcome:
        """Counts the ballots, unless nothing has changed since the last time."""
        position = self.last.position
        if self._result is None or self._result[0] != position:
            ballots = ballots_counted(self.election)
            result = tally.count(
                self.definition,
                ballots,
                lot=self.lot,
                eligible=self.eligible,
                changes=self.election.candidates,
                decisions=self.election.ties,
                slips=self.election.slips.counted,
                members=members_counted(self.election),
                votes=all_votes(self.election),
            )
            if (opening := self.election.opening) is not None:
                more = notes(opening, self.election.from_browsers)
                result = replace(result, notes=(*result.notes, *more))
            self._result = position, result
        return Outcome(self.projections.figures(), self._result[1])


class Counting(otp.GenServer):
    """The process `counting@NODE`. Writers forward requests for results to it."""

    def __init__(self) -> None:
        self._counts: dict[str, CountedLog] = {}

    def handle_call(
        self, request: GetOutcome, sender: otp.From[Outcome | Refused | Retry]
    ) -> Outcome | Refused | Retry:
        key = request.key
        count = self._counts.pop(key, None) or CountedLog()
        self._counts[key] = count  # the last one used
        if len(self._counts) > ELECTIONS_MAX:
            del self._counts[next(iter(self._counts))]
        end = False
        while not end:
            try:
                part = self.call(copy_address(key, self.node), GetLog(key, count.last.position))
            except otp.OtpError as error:
                return Retry(f"the copy on {self.node} does not answer: {error}")
            if part.refused is not None or not (part.entries or part.end):
                return Retry(f"the copy on {self.node} does not have the whole log yet")
            for entry in part.entries:
                count.add(entry)
            end = part.end
        if not count.is_ready:
            return Retry(f"the copy on {self.node} does not have all ballots yet")
        return count.outcome()
