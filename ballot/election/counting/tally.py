"""All counting methods, and those with one round: plurality, approval, and the motion.

A method is a pure function of the definition, the number of ballots for each choice, and a seed for
drawing lots. It counts in exact numbers. The order of the ballots does not matter. The `Result`
contains the totals of each round, and each tie with its resolution.

To add a method, write a function, add it to `METHODS` and its kind of ballot to
`validation.KIND_OF_METHOD`, and add rows to tests/ballot/election/counting/test_tally.py.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from functools import cache, partial
from hashlib import sha256
from typing import Annotated, Final, TypeAlias

import msgspec

from ballot.election import messages as m
from ballot.election.candidates import present, sentences, without
from ballot.election.counting.choices import Choices
from ballot.election.counting.irv import irv
from ballot.election.counting.meek import meek
from ballot.election.counting.motion import with_verdict
from ballot.election.counting.result import (
    Members,
    Result,
    Tie,
    Undecided,
    empty_result,
    with_notes,
)
from ballot.election.counting.schulze import schulze
from ballot.election.counting.star import star
from ballot.election.counting.stv import stv
from ballot.election.counting.ties import DrawHook, HookedSeed, LotSeed, draw_lots, with_decision
from ballot.election.counting.turnout import with_turnout
from ballot.election.counting.vacancies import vacancy_options, with_vacancies
from ballot.election.phrases import Phrase, later
from ballot.election.quorum import with_known_quorum

Ballots: TypeAlias = Mapping[m.Choice, int]
"""The number of ballots for each choice."""

Method: TypeAlias = Callable[[m.Definition, Ballots, LotSeed], Result]


class Shares(msgspec.Struct, frozen=True):
    """Extra inputs for a count weighted by share, whose ballots are votes in parts of `VOTE`.

    - members: how many members have chosen what
    - votes: those of all who may vote, if they are known
    - salt: what only communities know, and what their hashes also cover. Few totals are possible:
      from a plain hash, a program finds them in seconds
    """

    members: Ballots
    votes: int | None = None
    salt: bytes = b""


class CountInputs(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Everything that a count needs besides the definition and the ballots.

    `rules.count_inputs` reads it from an election. Exports have each field under its name in
    election.json, unless it has its default. So the default must change no result.
    """

    eligible: int | None = None
    """How many people may vote. Without it, a quorum that needs this number is not checked."""
    lot: str = ""
    """The text from which lots are drawn. It must be unknown before the last ballot. The default is
    the hash of the ballots, so that two counts of the same ballots draw the same lots."""
    changes: m.CandidateChanges = m.UNCHANGED
    """Changes of the candidates. Whoever has withdrawn is counted as never having stood."""
    decisions: tuple[m.TieDecision, ...] = ()
    """Decisions of officers about ties."""
    slips: Annotated[int, msgspec.Meta(ge=0)] = 0
    """How many of the ballots were on paper."""
    set_aside: Annotated[int, msgspec.Meta(ge=0)] = 0
    """How many paper ballots were set aside. They are not among the ballots."""
    shares: Shares | None = None
    totals: m.Totals | None = None
    """Further ballots, of which only the sums are known. They are included in `slips`."""

    @property
    def salt(self) -> bytes:
        """The salt in the hashes of communities: see `Shares`."""
        return self.shares.salt if self.shares else b""


NO_INPUTS: Final = CountInputs()


def count(
    definition: m.Definition,
    ballots: Ballots,
    inputs: CountInputs = NO_INPUTS,
    *,
    on_draw: DrawHook | None = None,
) -> Result:
    """Counts ballots by the method of the definition. Raises LookupError for an unknown method."""
    sealed, changes, on_paper = definition, inputs.changes, inputs.slips
    members = inputs.shares.members if inputs.shares else None
    if changes != m.UNCHANGED:
        definition = present(sealed, changes)
        ballots = _without(ballots, changes)
        members = None if members is None else _without(members, changes)
    result = _count(definition, ballots, members, inputs, on_draw)
    if changes != m.UNCHANGED:
        result = msgspec.structs.replace(
            with_notes(result, *sentences(sealed, changes)),
            definition=m.definition_hash(sealed).hex(),
            changes=changes,
        )
    if on_paper:
        one, many = later("{number} ballot was on paper."), later("{number} ballots were on paper.")
        result = with_notes(result, Phrase(one if on_paper == 1 else many, number=on_paper))
    if inputs.set_aside:
        note = later(
            "Paper ballots set aside uncounted to keep the vote secret: {number}. The members "
            "concerned were given new links to vote again."
        )
        result = with_notes(result, Phrase(note, number=inputs.set_aside))
    if inputs.totals:
        text = later("Paper ballots entered as totals, excluding blank and invalid ones: {number}.")
        result = with_notes(result, Phrase(text, number=inputs.totals.ballots))
    return with_vacancies(definition.contest, with_decision(result, inputs.decisions))


def _without(ballots: Ballots, changes: m.CandidateChanges) -> Ballots:
    return Choices((without(choice, changes.withdrawn), n) for choice, n in ballots.items())


def _count(
    definition: m.Definition,
    ballots: Ballots,
    members: Ballots | None,
    inputs: CountInputs,
    on_draw: DrawHook | None,
) -> Result:
    """Counts ballots for the candidates who stand, without decisions of officers."""
    method = METHODS.get(definition.contest.method)
    if method is None:
        known = ", ".join(METHODS)
        raise LookupError(f"unknown method {definition.contest.method!r}; use {known}")
    if inputs.totals:
        if method is not most_votes:
            raise LookupError(f"the method {definition.contest.method!r} cannot count totals")
        method = partial(most_votes, totals=inputs.totals)
    known_quorum = with_known_quorum(definition, inputs.eligible)
    lot = inputs.lot
    text = cache(lambda: lot or ballots_hash(ballots))  # the hash takes as long as a count

    def seed() -> bytes:
        return text().encode()

    result = method(known_quorum, ballots, HookedSeed(seed, on_draw) if on_draw else seed)
    if any(tie.by == "lot" for tie in result.ties):
        given = later("Lots were drawn from the text {text}.")
        hashed = later("Lots were drawn from the hash of the ballots, {text}.")
        result = with_notes(result, Phrase(given if lot else hashed, text=repr(text())))
    if members is not None:
        result = msgspec.structs.replace(result, members=_members(definition, members))
    all_votes = inputs.shares.votes if inputs.shares else inputs.eligible
    if result.method == "motion":
        result = with_verdict(definition.contest, result, inputs.eligible, all_votes)
    elif definition.contest.rules.min_turnout:
        result = with_turnout(definition.contest, result, inputs.eligible, all_votes)
    if known_quorum is definition:
        return result
    own_hash = m.definition_hash(definition).hex()
    return msgspec.structs.replace(result, definition=own_hash, rules=definition.contest.rules)


def _members(definition: m.Definition, members: Ballots) -> Members:
    """Returns how many members have voted and, for a motion, how many gave each answer."""
    tally = _with_tally(definition, members).tally if definition.contest.method == "motion" else {}
    return Members(sum(members.values()), tally or {})


def ballots_hash(ballots: Ballots) -> str:
    """Returns a hash that depends on all ballots, but not on their order."""
    choices = ballots if isinstance(ballots, Choices) else Choices(ballots.items())
    encode = msgspec.msgpack.Encoder().encode
    digest = sha256(encode([0] * len(choices))[: -len(choices) or None])  # begins a list
    for choice, n in choices.in_order():
        digest.update(encode((choice.kind, choice.marks, n)))
    return digest.hexdigest()[:16]


# --- one round: the most votes -----------------------------------------------------------------


def most_votes(
    definition: m.Definition, ballots: Ballots, lot_seed: LotSeed, totals: m.Totals | None = None
) -> Result:
    """Plurality and approval: the candidates with the most votes win.

    A ballot may choose up to `choices_limit` candidates.
    """
    result = _with_tally(definition, ballots, totals)
    winners, ties = _fill_seats(definition.contest, result.tally or {}, lot_seed)
    if ties and definition.contest.rules.tie == "officers":
        (tie,) = ties
        safe = tuple(each for each in winners if each not in tie.chosen)
        undecided = Undecided(tie.candidates, len(tie.chosen))
        return msgspec.structs.replace(result, winners=safe, undecided=undecided)
    return msgspec.structs.replace(result, winners=winners, ties=ties)


def _with_tally(
    definition: m.Definition, ballots: Ballots, totals: m.Totals | None = None
) -> Result:
    """Returns a result without winners, but with the votes of each candidate."""
    contest = definition.contest
    tally = {candidate.id: 0 for candidate in contest.candidates}
    categories: Counter[str] = Counter()
    for choice, n in ballots.items():
        category = _category(choice, contest.choices_limit)
        categories[category] += n
        if category == "votes":
            for candidate in choice.marks[0]:
                tally[candidate] += n
    if totals:
        standing = {id: votes for id, votes in totals.votes if id in tally}
        for candidate, votes in standing.items():
            tally[candidate] += votes
        # After a later withdrawal, only those ballots count as blank that must be blank.
        valid = min(totals.ballots, sum(standing.values()))
        categories["votes"] += valid
        categories["blank"] += totals.ballots - valid
    return msgspec.structs.replace(empty_result(definition, categories), tally=tally)


def _category(choice: m.Choice, limit: int) -> str:
    """Returns the field of `Result` that counts a ballot: votes, blank, overvote or informal."""
    if choice.kind == "x":
        return choice.marks[0][0]
    if not choice.marks[0]:
        return "blank"
    return "votes" if len(choice.marks[0]) <= limit else "overvote"


def _fill_seats(
    contest: m.Contest, tally: Mapping[str, int], lot_seed: LotSeed
) -> tuple[tuple[str, ...], tuple[Tie, ...]]:
    """Returns the winners, and a tie if candidates with equal votes compete for the last seats."""
    needed = max([1, *(tally[option] for option in vacancy_options(contest))])
    ranking = sorted((c for c in tally if tally[c] >= needed), key=lambda c: -tally[c])
    if len(ranking) <= contest.seats:
        return tuple(ranking), ()
    last = tally[ranking[contest.seats - 1]]
    safe = [c for c in ranking if tally[c] > last]
    tied = [c for c in ranking if tally[c] == last]
    free = contest.seats - len(safe)
    if len(tied) == free:
        return tuple(safe + tied), ()
    chosen = draw_lots(lot_seed, "1 elected", tied)[:free]
    return tuple(safe + chosen), (Tie(1, tuple(tied), "elected", tuple(chosen), "lot"),)


def _answers(definition: m.Definition, ballots: Ballots, lot_seed: LotSeed) -> Result:
    """Adds up the answers to a motion. Its verdict comes later, as it depends on the members."""
    return _with_tally(definition, ballots)


METHODS: dict[str, Method] = {
    "plurality": most_votes,
    "approval": most_votes,
    "irv": irv,
    "stv-scottish-wigm": stv,
    "stv-minneapolis": stv,
    "stv-portland": stv,
    "stv-meek": meek,
    "schulze": schulze,
    "star": star,
    "motion": _answers,
}
"""All counting methods, by their name in definitions."""
