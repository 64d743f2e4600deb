"""The rules for paper ballots, which are counted together with those cast online.

Messages, stored fields and routes call a paper ballot a "slip", and must keep that name.

    GiveSlips    a member votes on paper: no ballot of this code is accepted any more
    CountSlips   officers enter what was in the box, and the election closes at once
    SetBoxAside  the box has too few ballots for a secret count: see `small_box`

Neither the schedule nor an officer closes an election before its paper ballots are counted.
Members with a browser can vote until the closing time.

In a secret vote, the log has the choices on paper apart from those in envelopes. So each kind needs
`SECRET_BALLOTS_MIN`, or there must be none of it: a single one would show the choice of its voter.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable
from typing import Final, Literal

import msgspec

from ballot.election import messages as m
from ballot.election.candidates import present
from ballot.election.envelopes import short_number
from ballot.election.paper_totals import totals_problem
from ballot.election.state import Election, PaperBallots
from ballot.election.validation import SECRET_BALLOTS_MIN, Problem, choice_problem

ON_PAPER: Final = b"paper"
"""Stands in `Election.present` in place of a command id, for a member who votes on paper."""

VOTES_ON_PAPER = "this member is voting on paper"


Kind = Literal["slips", "envelopes"]
NAMES: Final[dict[Kind, str]] = {
    "slips": "paper ballots",
    "envelopes": "online ballots",
}


def are_missing(on_paper: PaperBallots) -> bool:
    """Returns whether members vote on paper, and nobody has counted their ballots yet."""
    return on_paper.out > 0 and not on_paper.counted_at


def box_number(ballots: Iterable[tuple[int, m.Choice]], totals: m.Totals | None = None) -> str:
    """Returns the number of a box: a short hash of its ballots, in whatever order they come.

    Officers see it when they enter the ballots. The history shows it, too, so they notice if the
    log has other ones.
    """
    numbers = Counter[bytes]()
    for number, choice in ballots:
        numbers[msgspec.msgpack.encode(choice)] += number
    if totals:
        numbers[msgspec.msgpack.encode(("totals", totals.votes))] = totals.ballots
    return short_number(hashlib.sha256(msgspec.msgpack.encode(sorted(numbers.items()))).digest())


def cast_problem(state: Election, voter: str, at: int) -> Problem | None:
    """Returns why a ballot from a browser is refused at a time in ms, or None.

    `voter` is the hash of the code. The election stays open while paper ballots are counted.
    """
    if state.present.get(voter) == ON_PAPER:
        return "already_voted", VOTES_ON_PAPER
    if state.paper_ballots.counted_at:
        return "not_open", "voting has closed, and the paper ballots have been counted"
    if are_missing(state.paper_ballots) and 0 < state.closes <= at:
        return "not_open", "voting has closed"
    return None


def give_problem(state: Election, command: m.GiveSlips) -> Problem | None:
    """Returns why members cannot get a ballot on paper, or None."""
    if state.status not in ("sealed", "open") or state.paper_ballots.counted_at:
        return "bad_state", "nobody can vote on paper at the moment"
    codes = command.credentials
    if not codes or any(len(code) != m.CREDENTIAL_HASH_BYTES for code in codes):
        return "bad_command", f"the hash of a credential must be {m.CREDENTIAL_HASH_BYTES} bytes"
    if len({*codes}) < len(codes):
        return "bad_command", "a code is listed twice"
    if any(code not in state.roll for code in codes):
        return "not_authorized", "one of the codes is not entitled to vote"
    present = {state.present.get(code.hex()) for code in codes}
    if ON_PAPER in present:
        return "already_voted", "a member on this list is already voting on paper"
    if present != {None}:
        return "already_voted", "a member on this list has already voted online"
    return None


def count_problem(state: Election, command: m.CountSlips) -> Problem | None:
    """Returns why this cannot be the content of the box, or None."""
    on_paper, definition = state.paper_ballots, state.definition
    assert definition is not None
    if state.status != "open" or not are_missing(on_paper):
        return "bad_state", "there are no paper ballots left to enter"
    if command.given != on_paper.given:
        return (
            "wrong_version",
            "more members have been marked as voting on paper since you opened the page; reload "
            "it and check again",
        )
    total = sum(number for number, _ in command.ballots)
    if command.totals:
        if reason := totals_problem(present(definition, state.candidates), command.totals):
            return "bad_ballot", str(reason)
        total += command.totals.ballots
    if any(number < 1 for number, _ in command.ballots) or total != command.box:
        in_box = "1 ballot was" if command.box == 1 else f"{command.box:,} ballots were"
        entered = "1 was" if total == 1 else f"{total:,} were"
        return "bad_ballot", f"{in_box} in the box, but {entered} entered"
    if total > on_paper.out:
        given = "1 member was" if on_paper.out == 1 else f"{on_paper.out:,} members were"
        return "bad_ballot", f"{total:,} paper ballots were entered, but only {given} given one"
    if state.opening is not None and (text := secret_problem(total, state.from_browsers)):
        return "bad_state", text
    problems = (choice_problem(definition.contest, choice) for _, choice in command.ballots)
    return next(filter(None, problems), None)


def secret_problem(on_paper: int, envelopes: int) -> str:
    """Returns why a secret vote with these numbers cannot be counted, or nothing."""
    if (kind := needed(on_paper, envelopes)) is None:
        return ""
    what, have = NAMES[kind], on_paper if kind == "slips" else envelopes
    return (
        f"a secret vote needs at least {SECRET_BALLOTS_MIN} {what}, or none, and has {have}; "
        "change the closing time so that more members can vote, or declare the vote void"
    )


def has_too_few(envelopes: int, counted_on_paper: int = 0) -> bool:
    """Returns whether a secret vote would have no result if it closed with these ballots."""
    return envelopes < SECRET_BALLOTS_MIN and not counted_on_paper


def needed(on_paper: int, envelopes: int) -> Kind | None:
    """Returns of which kind a secret vote needs more ballots, or None."""
    if 0 < on_paper < SECRET_BALLOTS_MIN:
        return "slips"
    return "envelopes" if 0 < envelopes < SECRET_BALLOTS_MIN else None
