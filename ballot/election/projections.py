"""Projections: views that each copy of an election computes from its events.

The stats of `Summary` are always there. Other packages add their own as plug-ins: an entry point
in the group `ballot.projections` names a subclass of `Projection`.
"""

from __future__ import annotations

from typing import Any, ClassVar, Final

import msgspec
from msgspec.structs import replace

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
    """The base class of plug-ins that compute a value from the events of an election::

        class Precincts(Projection):
            def __init__(self) -> None:
                self.ballots: dict[str, int] = {}

            def ballot_casted(self, event: BallotCasted) -> None:
                precinct = event.ballot.precinct or ""
                self.ballots[precinct] = self.ballots.get(precinct, 0) + 1

            def value(self) -> dict[str, int]:
                return self.ballots

    Define a method for each kind of event that you need, named after the event. The projection
    receives each event exactly once, in order. `epoch_started` is called only after a recovery.

    Every copy of the election must compute the same value, so the value must depend on the events
    alone: do not use clocks, random numbers, sets or floats. If a method raises an exception, only
    this projection stops.

    When a vote is declared void, a new instance takes over. It receives all earlier events again,
    except those about ballots, followed by the events of the repeated vote.
    """

    public: ClassVar[bool] = False
    """Set this to `True` to let readers see the value while the election is open. It is `False` by
    default, because the value could reveal the result early."""

    def value(self) -> Any:
        """Returns the current value, which msgspec must be able to encode."""
        raise NotImplementedError


class Figures(msgspec.Struct, frozen=True):
    """The public figures of an election. The numbers of ballots refer to the current round."""

    status: Status = "absent"
    """One of `"absent"` (not created yet), `"sealed"`, `"open"`, `"opening"` (the envelopes of a
    secret vote are being opened), `"closed"`, `"certified"` and `"voided"`."""
    version: int = 0
    """The version of the election, which increases with each event."""
    round: int = 0
    """The number of times that the election has been opened."""
    casted_ballots: int = 0
    """The number of ballots cast."""
    validated_ballots: int = 0
    """The number of ballots marked as valid."""
    invalidated_ballots: int = 0
    """The number of ballots marked as invalid."""
    closes: int = 0
    """When the election closes automatically, in milliseconds since 1970; 0 without a schedule."""
    missing_codes: int = 0
    """Codes of the ballot paper that are not on the roll yet. Voting cannot open until they are."""
    closed_at: int = 0
    """When voting closed, in milliseconds since 1970; 0 if it has not."""
    candidates: m.CandidateChanges = m.UNCHANGED
    """Changes to the candidates since the election was sealed."""
    slips: int = 0
    """How many members vote on paper; after the count, how many of the ballots were on paper."""
    slips_counted: bool = False
    tie_decisions: int = 0

    def awaits_paper_ballots(self, now: int) -> bool:
        """Returns whether voting is over at a time in ms, but ballots on paper are missing."""
        is_over = self.status == "open" and 0 < self.closes <= now
        return is_over and self.slips > 0 and not self.slips_counted


@handles_actions("_change")
class Summary(Projection):
    """The status of an election and the number of its ballots."""

    public = True

    def __init__(self) -> None:
        self._now = Figures()
        self._is_secret = False
        self._on_paper = set[bytes]()

    def value(self) -> Figures:
        return self._now

    def _change(self, event: m.ElectionEvent, **changes: Any) -> None:
        self._now = replace(self._now, version=event.version, **changes)

    action_requested = action_declined = request_added = ballot_replaced = _change
    links_downloaded = backup_made = command_permitted = _change
    key_asked = key_made = key_confirmed = opening_reported = _change

    def election_created(self, event: m.ElectionCreated) -> None:
        self._is_secret = event.definition.secrecy == "secret"
        paper, closes = event.definition.paper, event.definition.closes or 0
        codes = paper.codes if paper else 0
        self._change(event, status="sealed", closes=closes, missing_codes=codes)

    def election_extended(self, event: m.ElectionExtended) -> None:
        self._change(event, closes=event.closes)

    def voters_added(self, event: m.VotersAdded) -> None:
        missing = self._now.missing_codes
        self._change(event, missing_codes=missing - len(event.credentials) if missing else 0)

    def election_opened(self, event: m.ElectionOpened) -> None:
        self._change(event, status="open", round=event.round, closed_at=0)
        self._change(event, casted_ballots=0, validated_ballots=0, invalidated_ballots=0)

    def election_closed(self, event: m.ElectionClosed) -> None:
        now = self._now
        only_on_paper = now.slips_counted and now.casted_ballots == now.slips > 0
        status = "opening" if self._is_secret and not only_on_paper else "closed"
        self._change(event, status=status, closed_at=event.at)

    def envelopes_opened(self, event: m.EnvelopesOpened) -> None:
        is_last = event.complete and event.step == "inner"
        self._change(event, status="closed" if is_last else "opening")

    def election_validated(self, event: m.ElectionValidated) -> None:
        self._change(event, status="certified")

    def election_invalidated(self, event: m.ElectionInvalidated) -> None:
        self._change(event, status="voided")

    def ballot_casted(self, event: m.BallotCasted) -> None:
        now = self._now  # each copy does this for each ballot, so it saves the call of `_change`
        self._now = replace(now, version=event.version, casted_ballots=now.casted_ballots + 1)

    def envelope_casted(self, event: m.EnvelopeCasted) -> None:
        self._change(event, casted_ballots=self._now.casted_ballots + (not event.replaces))

    def voters_removed(self, event: m.VotersRemoved) -> None:
        returned = self._on_paper.intersection(event.credentials)
        self._on_paper -= returned
        casted = self._now.casted_ballots - event.ballots
        self._change(event, casted_ballots=casted, slips=self._now.slips - len(returned))

    def candidate_withdrawn(self, event: m.CandidateWithdrawn | m.NameCorrected) -> None:
        self._change(event, candidates=after(self._now.candidates, event))

    name_corrected = candidate_withdrawn

    def slips_given(self, event: m.SlipsGiven) -> None:
        self._on_paper.update(event.credentials)
        self._change(event, slips=self._now.slips + len(event.credentials))

    def slips_counted(self, event: m.SlipsCounted) -> None:
        in_box = event.box
        casted = self._now.casted_ballots + in_box
        self._change(event, casted_ballots=casted, slips=in_box, slips_counted=True)

    def box_set_aside(self, event: m.BoxSetAside) -> None:
        self._on_paper.clear()
        self._change(event, slips=0, closes=event.closes)

    def tie_decided(self, event: m.TieDecided) -> None:
        self._change(event, tie_decisions=self._now.tie_decisions + 1)

    def ballot_validated(self, event: m.BallotValidated) -> None:
        self._change(event, validated_ballots=self._now.validated_ballots + 1)

    def ballot_invalidated(self, event: m.BallotInvalidated) -> None:
        self._change(event, invalidated_ballots=self._now.invalidated_ballots + 1)


class Sealed(Projection):
    """The definition of the election: its title, candidates and rules."""

    public = True

    def __init__(self) -> None:
        self._definition: m.Definition | None = None

    def election_created(self, event: m.ElectionCreated) -> None:
        self._definition = event.definition

    def value(self) -> m.Definition | None:
        return self._definition
