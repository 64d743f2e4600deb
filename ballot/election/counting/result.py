"""The result of a count: what every method returns, and what pages, tables and files show."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Clamped, Context, Decimal, DecimalException, Inexact, Overflow, Underflow
from typing import Annotated, Literal, TypeAlias

import msgspec

from ballot.election.messages import CandidateChanges, Definition, Rules, definition_hash
from ballot.election.phrases import Notes, phrases_of

Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=10**15)]
"""A number of ballots. The limit holds for results that other sites and files contain."""

Votes: TypeAlias = Number | Decimal
"""An exact number: whole, or a decimal where a method transfers fractions (encoded as text)."""

_EXACT = Context(prec=50, Emax=49, Emin=-49, traps=[Clamped, Inexact, Overflow, Underflow])
"""All decimals that a count can have, and none such as 1E+900000000, which has as many digits."""

TieOutcome = Literal["elected", "eliminated", "transferred", "advanced"]
"""What happens to the chosen candidates. "transferred": their surplus is the next to move (STV).
"advanced": they are in the runoff, and the others are still tied (STAR)."""

TieRuleUsed = Literal[
    "lot",
    "most-recent-difference",
    "head-to-head",
    "match-ups",
    "score",
    "best-scores",
    "officers",
]
"""What decided a tie. Four of them are rules of STAR: who is preferred by more ballots, who lost
against fewer of the others, who has the higher total score, and who has the best score on more
ballots."""


def _check(votes: Iterable[Votes]) -> None:
    """Raises ValueError if a decimal is no number of votes. Decoders report it with its place."""
    for each in votes:
        if isinstance(each, Decimal):
            try:
                fits = each.is_finite() and _EXACT.plus(each) >= 0
            except DecimalException:
                fits = False
            if not fits:
                raise ValueError(f"{str(each)[:20]} is not a number of votes")


class Transfer(msgspec.Struct, frozen=True):
    """Votes that moved from one candidate to another at the end of a round.

    `target` is None for ballots without a remaining choice (exhausted).
    """

    source: str
    target: str | None
    votes: Votes

    def __post_init__(self) -> None:
        _check((self.votes,))


class Tie(msgspec.Struct, frozen=True):
    """Candidates with equal votes. The rule `by` decided that `chosen` won or were eliminated.

    Officers say `how` they came to it.
    """

    round: int
    candidates: tuple[str, ...]
    outcome: TieOutcome
    chosen: tuple[str, ...]
    by: TieRuleUsed
    how: str | msgspec.UnsetType = msgspec.UNSET


class Undecided(msgspec.Struct, frozen=True):
    """Candidates with equal votes for the last `seats`. Officers say who of them has won."""

    candidates: tuple[str, ...]
    seats: int


class Round(msgspec.Struct, frozen=True):
    """One round of a count: the votes of each candidate.

    `transfers` are the votes that move between this round and the next one.
    """

    round: int
    tally: dict[str, Votes]
    exhausted: Votes
    """Ballots without a remaining choice. Includes blank ballots."""
    eliminated: tuple[str, ...] = ()
    """In ascending order of votes."""
    elected: tuple[str, ...] = ()
    """Elected in this round, not before."""
    transfers: tuple[Transfer, ...] = ()
    quota: Decimal | msgspec.UnsetType = msgspec.UNSET
    """The votes that elect a candidate in this round (Meek)."""
    keep: dict[str, Decimal] | msgspec.UnsetType = msgspec.UNSET
    """The part of each vote that the winners of earlier rounds keep (Meek)."""

    def __post_init__(self) -> None:
        _check((self.exhausted, *self.tally.values(), self.quota or 0, *(self.keep or {}).values()))


class Members(msgspec.Struct, frozen=True):
    """How many members have voted, and for whom, if they have different numbers of votes."""

    ballots: Number
    tally: dict[str, Number] = {}


class Result(msgspec.Struct, frozen=True):
    """The result of a count. Always `ballots = votes + blank + overvoted + informal`.

    For ranked ballots, `votes` are those of the first round. `blank` and `overvoted` ballots never
    had a usable mark. Methods with one round fill in `tally`, the others `rounds`.

    Communities sign the hash of a result. So a new field must have the default UNSET, or old
    signatures would not fit any more.
    """

    definition: str
    """The hash of the definition, in hex."""
    method: str
    rules: Rules
    winners: tuple[str, ...]
    """Candidate ids in order of election."""
    ballots: Number
    votes: Number
    blank: Number
    overvoted: Number
    informal: Number
    tally: dict[str, Number] | None = None
    rounds: tuple[Round, ...] = ()
    ties: tuple[Tie, ...] = ()
    quota: Number | None = None
    """The votes that elect a candidate (STV). With Meek's method, each round has its own."""
    pairwise: dict[str, dict[str, Number]] | None = None
    """How many ballots prefer the first candidate to the second one (Schulze)."""
    order: tuple[str, ...] = ()
    """All candidates, the best first (Schulze)."""
    notes: tuple[str, ...] = ()
    """Sentences for people, such as "The quorum was not checked: ...". See `with_notes`."""
    changes: CandidateChanges | msgspec.UnsetType = msgspec.UNSET
    """What has changed about the candidates since the sealing. Ids of `definition` stay."""
    undecided: Undecided | msgspec.UnsetType = msgspec.UNSET
    """Seats that stay open because of a tie, if the rules leave it to officers."""
    members: Members | msgspec.UnsetType = msgspec.UNSET
    """By share only. All other figures are votes then, in parts of `VOTE`."""
    quorum_check: Literal["reached", "missed", "unknown"] | msgspec.UnsetType = msgspec.UNSET
    """Only with the rule `min_turnout`. Nobody is elected unless it is "reached". "unknown": the
    rule needs the number of people who may vote."""
    vacant: Number | msgspec.UnsetType = msgspec.UNSET
    """Only with the rule `vacant_seats`: the seats that nobody has won, without `undecided` ones.
    An option among the `winners` is listed once, however many seats it leaves vacant."""


def empty_result(definition: Definition, categories: Mapping[str, int]) -> Result:
    """Returns a result without winners. Its figures include every ballot.

    `categories` has the number of ballots that are votes, blank, overvote and informal.
    """
    return Result(
        definition=definition_hash(definition).hex(),
        method=definition.contest.method,
        rules=definition.contest.rules,
        winners=(),
        ballots=sum(categories.values()),
        votes=categories.get("votes", 0),
        blank=categories.get("blank", 0),
        overvoted=categories.get("overvote", 0),
        informal=categories.get("informal", 0),
    )


def with_notes(result: Result, *phrases: str) -> Result:
    """Returns a result with more notes. Their phrases stay with it, but are never encoded."""
    return msgspec.structs.replace(result, notes=Notes.of(*phrases_of(result.notes), *phrases))


def with_phrases[AnyResult: Result](decoded: AnyResult, notes: tuple[str, ...]) -> AnyResult:
    """Gives a decoded result its phrases back, if these `notes` of the count are its own."""
    return msgspec.structs.replace(decoded, notes=notes) if decoded.notes == notes else decoded
