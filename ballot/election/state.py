"""The state of an election, which `rules.evolve` folds from its log."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from ballot.election import messages as m

Status = Literal["absent", "sealed", "open", "opening", "closed", "certified", "voided"]
"""Only secret ballots have `opening`: voting has closed, and the envelopes are opened."""

FINISHED: Final[tuple[Status, ...]] = ("certified", "voided")
"""An election has no schedule in these states, and may sleep."""
BEFORE_RESULT: Final[tuple[Status, ...]] = ("sealed", "open", "opening")


class StepState(msgspec.Struct):
    """The key and the decryption progress of one of the two layers of envelopes."""

    letter: bytes = b""
    """The public key for which `private` is encrypted."""
    public: bytes = b""
    private: bytes = b""
    made: bytes = b""
    confirmed: bytes = b""
    """The signatures of both communities under the public key."""
    since: int = 0
    """When this step of the opening began, in ms since 1970; 0 before that."""
    reports: dict[str, m.Report] = {}
    """What each community has found, by name."""
    parts: int = 0
    """Parts of the list that are in the log."""
    last: bytes = b""
    """The last content in them."""
    complete: bool = False
    listed: int = 0
    """The contents in all parts so far."""


class Opening(msgspec.Struct):
    """The key holders' progress in decrypting an election's envelopes: see `opening`."""

    holders: tuple[str, ...] = ()
    """Their names, sorted. The first two have the key of the outer envelopes."""
    outer: StepState = msgspec.field(default_factory=StepState)
    inner: StepState = msgspec.field(default_factory=StepState)
    skipped: tuple[str, ...] = ()

    @property
    def alone(self) -> bool:
        """Whether a single server holds all keys."""
        return len(self.holders) == 1

    def step(self, step: m.Step) -> StepState:
        """Returns one of the two steps."""
        return self.outer if step == "outer" else self.inner

    def pair(self, step: m.Step) -> tuple[str, ...]:
        """Returns the two communities with the key of a step. Its first one makes the key.

        A single server is both of them.
        """
        if self.alone:
            return self.holders * 2
        return self.holders[:2] if step == "outer" else self.holders[2:]


class PaperBallots(msgspec.Struct):
    """Tracks issued and counted paper ballots: see `ballot.election.paper_ballots`.

    - given: how many members ever got one
    - returned: how many of them have another code now, because it was given back or set aside
    - counted, counted_at: how many were in the box, and when that was recorded in ms since 1970
    - set_aside: how many were in boxes that were too small to count
    """

    given: int = 0
    returned: int = 0
    counted: int = 0
    counted_at: int = 0
    set_aside: int = 0

    @property
    def out(self) -> int:
        """How many members vote on paper."""
        return self.given - self.returned


class Election(msgspec.Struct):
    """The state of an election. `evolve` changes it in place.

    Equal choices are stored once: `choices` gives each different choice of this round a number.
    """

    key: str = ""
    status: Status = "absent"
    version: int = 0
    round: int = 0
    definition: m.Definition | None = None
    roll: set[bytes] = set()
    """The hash of each credential that may vote, if the roll is listed."""
    choices: dict[m.Choice, int] = {}
    counts: list[int] = []
    """The number of ballots to count for each choice, by its number. By share: their votes, in
    parts of `VOTE`."""
    heads: list[int] = []
    """By share: the number of ballots for each choice."""
    shares: dict[bytes, int] = {}
    """By share: the parts of `VOTE` of each code that was ever valid."""
    cast: dict[str, int] = {}
    """The number of the choice, by credential. With codes, the log and this state have their hashes
    in hexadecimal."""
    present: dict[str, bytes] = {}
    """With codes: the command id of the ballot that counts, by the hash of the code. Members with a
    ballot on paper have `paper_ballots.ON_PAPER`."""
    removed: set[bytes] = set()
    """The hashes of removed codes, which never come back."""
    complete: bool = False
    """With a paper: the roll has had all codes once. Before that, the election does not open."""
    closes: int = 0
    """When the election closes by itself, in ms since 1970; 0 without a schedule."""
    judged: dict[str, bool] = {}
    """True for a valid ballot, False for an invalid one, by credential."""
    officers: dict[str, bytes] = {}
    """The hash of the token of each officer, by name."""
    requests: dict[bytes, m.Action] = {}
    """What officers have requested, by command id. The actor is who did it."""
    permits: tuple[m.CommandPermitted, ...] = ()
    """The last commands that a site may send in an officer's name: see `permits`."""
    mailings: tuple[bytes, ...] = ()
    """The command ids of the last mails to members, at most `MAILINGS_MAX`, the oldest first."""
    changed: int = 0
    """The version of the last event that was no ballot, and not from a site."""
    opening: Opening | None = None
    """With secret ballots only."""
    candidates: m.CandidateChanges = m.UNCHANGED
    """What has changed about the candidates since the sealing."""
    paper_ballots: PaperBallots = msgspec.field(default_factory=PaperBallots)
    ties: tuple[m.TieDecision, ...] = ()
    """The decisions of officers, the oldest first."""
    paper_totals: m.Totals | None = None
    """The paper ballots that are not in `counts`, because only their sums are known."""

    @property
    def from_browsers(self) -> int:
        """How many ballots of members with codes were not on paper."""
        return len(self.present) - self.paper_ballots.out
