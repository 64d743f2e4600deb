"""Projections: figures that each copy of an election computes from its events.

The figures of `Summary` are always there. Other packages add their own as plug-ins: an entry point
in the group `ballot.projections` names a subclass of `Projection`.
"""

from __future__ import annotations

from typing import Any, ClassVar, Final

import msgspec

from ballot.election import messages as m
from ballot.election.action_rules import handles_actions
from ballot.election.candidates import after
from ballot.election.state import Status

SUMMARY = "summary"
"""The name of the projection that is always there: `Summary`."""
ABOUT_BALLOTS: Final = (
    *(m.BallotCasted, m.BallotReplaced, m.BallotValidated, m.BallotInvalidated),
    *(m.EnvelopeCasted, m.EnvelopesOpened, m.SlipsGiven, m.SlipsCounted),
)
"""The events that do not count any more after the vote was declared void."""


class Projection:
    """Computes a value from events. The value must depend on nothing else::

        class Precincts(Projection):
            def __init__(self) -> None:
                self.ballots: dict[str, int] = {}

            def ballot_casted(self, event: BallotCasted) -> None:
                precinct = event.ballot.precinct or ""
                self.ballots[precinct] = self.ballots.get(precinct, 0) + 1

            def value(self) -> dict[str, int]:
                return self.ballots

    It gets each event in order, once, by the method with the name of the event: see
    `ballot.election.messages`. `epoch_started` comes only after a recovery. Without a clock, random
    numbers, sets and floats, all copies have the same value. If a method raises an exception, only
    this projection stops.

    When the vote is declared void, a new object takes over. It gets the same events again, but
    without the ballots, and then those of the repeated vote.
    """

    public: ClassVar[bool] = False
    """Whether readers get the value while the election is open. Else they could see its result."""

    def value(self) -> Any:
        """Returns the current value, which msgspec must be able to encode."""
        raise NotImplementedError


class Figures(msgspec.Struct, frozen=True):
    """The public figures of an election. Ballots are those of the current round."""

    status: Status = "absent"
    version: int = 0
    round: int = 0
    casted_ballots: int = 0
    validated_ballots: int = 0
    invalidated_ballots: int = 0
    closes: int = 0
    """When the election closes by itself, in ms since 1970; 0 without a schedule."""
    missing_codes: int = 0
    """Codes of the paper that the roll has not had yet. Until then, the election does not open."""
    closed_at: int = 0
    """When voting closed, in ms since 1970. Older nodes do not say it."""
    candidates: m.CandidateChanges = m.UNCHANGED
    """What has changed about the candidates since the sealing."""
    slips: int = 0
    """How many members vote on paper; after the count, how many of the ballots were on paper."""
    slips_counted: bool = False
    tie_decisions: int = 0

    def awaits_paper_ballots(self, now: int) -> bool:
        """Returns whether voting is over at a time in ms, but ballots on paper are missing."""
        is_over = self.status == "open" and 0 < self.closes <= now
        return is_over and self.slips > 0 and not self.slips_counted


@handles_actions("action_requested")
class Summary(Projection):
    """The status of an election and the number of its ballots."""

    public = True

    def __init__(self) -> None:
        self._status: Status = "absent"
        self._version = self._round = self._casted = self._validated = self._invalidated = 0
        self._closes = self._missing_codes = self._closed_at = 0
        self._is_secret = False
        self._candidates = m.UNCHANGED
        self._paper_ballots, self._has_box, self._tie_decisions = 0, False, 0
        self._on_paper = set[bytes]()

    def value(self) -> Figures:
        return Figures(
            self._status,
            self._version,
            self._round,
            self._casted,
            self._validated,
            self._invalidated,
            self._closes,
            self._missing_codes,
            self._closed_at,
            self._candidates,
            self._paper_ballots,
            self._has_box,
            self._tie_decisions,
        )

    def _change(self, event: m.ElectionEvent, status: Status) -> None:
        self._status, self._version = status, event.version

    def election_created(self, event: m.ElectionCreated) -> None:
        self._change(event, "sealed")
        self._closes = event.definition.closes or 0
        self._is_secret = event.definition.secrecy == "secret"
        paper = event.definition.paper
        self._missing_codes = paper.codes if paper else 0

    def election_extended(self, event: m.ElectionExtended) -> None:
        self._version, self._closes = event.version, event.closes

    def voters_added(self, event: m.VotersAdded) -> None:
        self._version = event.version
        if self._missing_codes:
            self._missing_codes -= len(event.credentials)

    def election_opened(self, event: m.ElectionOpened) -> None:
        self._change(event, "open")
        self._closed_at = 0
        self._round = event.round
        self._casted = self._validated = self._invalidated = 0

    def election_closed(self, event: m.ElectionClosed) -> None:
        only_on_paper = self._has_box and self._casted == self._paper_ballots > 0
        self._change(event, "opening" if self._is_secret and not only_on_paper else "closed")
        self._closed_at = event.at

    def envelopes_opened(self, event: m.EnvelopesOpened) -> None:
        is_last = event.complete and event.step == "inner"
        self._change(event, "closed" if is_last else "opening")

    def election_validated(self, event: m.ElectionValidated) -> None:
        self._change(event, "certified")

    def election_invalidated(self, event: m.ElectionInvalidated) -> None:
        self._change(event, "voided")

    def ballot_casted(self, event: m.BallotCasted) -> None:
        self._version = event.version
        self._casted += 1

    def envelope_casted(self, event: m.EnvelopeCasted) -> None:
        self._version = event.version
        self._casted += not event.replaces

    def voters_removed(self, event: m.VotersRemoved) -> None:
        self._version = event.version
        self._casted -= event.ballots
        returned = self._on_paper.intersection(event.credentials)
        self._on_paper -= returned
        self._paper_ballots -= len(returned)

    def action_requested(self, event: m.ElectionEvent) -> None:
        self._version = event.version

    action_declined = request_added = ballot_replaced = links_downloaded = action_requested
    backup_made = key_asked = key_made = key_confirmed = opening_reported = action_requested

    def candidate_withdrawn(self, event: m.CandidateWithdrawn | m.NameCorrected) -> None:
        self._version, self._candidates = event.version, after(self._candidates, event)

    name_corrected = candidate_withdrawn

    def slips_given(self, event: m.SlipsGiven) -> None:
        self._version = event.version
        self._on_paper.update(event.credentials)
        self._paper_ballots += len(event.credentials)

    def slips_counted(self, event: m.SlipsCounted) -> None:
        self._version, self._has_box = event.version, True
        self._paper_ballots = sum(number for number, _ in event.ballots)
        self._casted += self._paper_ballots

    def tie_decided(self, event: m.TieDecided) -> None:
        self._version = event.version
        self._tie_decisions += 1

    def ballot_validated(self, event: m.BallotValidated) -> None:
        self._version = event.version
        self._validated += 1

    def ballot_invalidated(self, event: m.BallotInvalidated) -> None:
        self._version = event.version
        self._invalidated += 1


class Sealed(Projection):
    """The definition of the election: its title, candidates and rules."""

    public = True

    def __init__(self) -> None:
        self._definition: m.Definition | None = None

    def election_created(self, event: m.ElectionCreated) -> None:
        self._definition = event.definition

    def value(self) -> m.Definition | None:
        return self._definition
