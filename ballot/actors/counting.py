"""Counts ballots in a process of its own, so that a long count does not delay an election.

Each node has one such process. It reads the log of the copy on its node.
"""

from __future__ import annotations

import sys
import traceback
from collections.abc import Sequence
from pathlib import Path

import otp
from ballot.actors.ledger import decode_all
from ballot.actors.plugins import Projections
from ballot.election import messages as m
from ballot.election.counting import tally
from ballot.election.counting.result import Result, with_notes
from ballot.election.opening import notes
from ballot.election.projections import SUMMARY, Summary
from ballot.election.rules import ballots_counted, count_inputs, evolve
from ballot.election.state import BEFORE_RESULT, Election
from ballot.files.dataset import Dataset, exported
from ballot.requests import GetLog, GetOutcome, Outcome, copy_address
from otp.replication.messages import START, Entry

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

    def _add(self, entry: Entry, content: Sequence[m.LogEvent]) -> None:
        self.last = entry.id
        events = [event for event in content if not isinstance(event, m.EpochStarted)]
        for event in events:
            self._apply(event)
            if isinstance(event, m.ElectionClosed):
                self.lot, self.closed_at = entry.hash.hex(), event.at
        self.projections.apply(events)

    def _apply(self, event: m.Event) -> None:
        evolve(self.election, event)

    @property
    def definition(self) -> m.Definition:
        """The definition, which each closed election has."""
        assert self.election.definition is not None
        return self.election.definition

    @property
    def inputs(self) -> tally.CountInputs:
        """The inputs of a count, besides the definition and the ballots."""
        return count_inputs(self.election, self.lot)

    def exported(self, path: Path, key: str) -> Dataset:
        """Returns a closed election as others get it."""
        pairs = ((n, choice) for choice, n in ballots_counted(self.election).items())
        return exported(path, key, self.definition, pairs, self.inputs)

    def outcome(self) -> Outcome:
        """Counts the ballots, unless nothing has changed since the last time."""
        position = self.last.position
        if self._result is None or self._result[0] != position:
            result = tally.count(self.definition, ballots_counted(self.election), self.inputs)
            if (opening := self.election.opening) is not None:
                more = notes(opening, self.election.from_browsers)
                result = with_notes(result, *more)
            self._result = position, result
        return Outcome(self.projections.stats(), self._result[1])


class Counting(otp.GenServer):
    """The process `counting@NODE`. Writers forward requests for results to it."""

    def __init__(self) -> None:
        self._counts: dict[str, CountedLog] = {}

    def handle_call(
        self, request: GetOutcome, sender: otp.From[Outcome | m.Refused | m.Retry]
    ) -> Outcome | m.Refused | m.Retry:
        key = request.key
        try:
            return self._count(key)
        except Exception as error:  # after a crash the caller would retry, until the node gives up
            self._counts.pop(key, None)  # it may have applied half of an entry
            print(f"{key}: the count failed:\n{traceback.format_exc()}", end="", file=sys.stderr)
            problem = f"the count of {key} failed with {type(error).__name__}"
            return m.Refused("failed", f"{problem}; see the log of {self.node}")

    def _count(self, key: str) -> Outcome | m.Retry:
        count = self._counts.pop(key, None) or CountedLog()
        self._counts[key] = count  # the last one used
        if len(self._counts) > ELECTIONS_MAX:
            del self._counts[next(iter(self._counts))]
        end = False
        while not end:
            try:
                part = self.call(copy_address(key, self.node), GetLog(key, count.last.position))
            except otp.OtpError as error:
                return m.Retry(f"the copy on {self.node} is not responding: {error}")
            if part.refused is not None or not (part.entries or part.end):
                return m.Retry(f"the copy on {self.node} does not have the complete log yet")
            for entry in part.entries:
                count.add(entry)
            end = part.end
        if count.election.status in BEFORE_RESULT:  # a follower can lack the last envelopes
            return m.Retry(f"the copy on {self.node} does not have all ballots yet")
        return count.outcome()
