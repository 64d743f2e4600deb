"""Decides a motion: first its quorum, then its majorities, and only then a tie.

Rules have two notations: `quorum` and `threshold`, or `quorums` and `majorities`. `decide` reads
both. Each keeps its own notes, because communities have signed results with these words.
"""

from __future__ import annotations

from typing import Literal

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.counting.result import Result, Undecided
from ballot.election.counting.ties import with_decision
from ballot.election.majorities import (
    MAJORITY_MISSED,
    QUORUM_MISSED,
    SIMPLE,
    Majority,
    MotionVotes,
    majority,
    reaches_quorum,
)
from ballot.election.phrases import Notes, Phrase, later, phrases_of
from ballot.election.quorum import quorum_number, share, unchecked
from ballot.election.validation import CASTING_VOTE, motion_answers, needs_casting_vote


class Verdict(msgspec.Struct, frozen=True):
    """The outcome of a motion, and the rules that it has missed.

    With "tie", officers decide. With "open", the motion is neither carried nor rejected.
    """

    outcome: Literal["yes", "no", "tie", "open"]
    quorums: tuple[str, ...] = ()
    majorities: tuple[str, ...] = ()


def decide(rules: m.Rules, votes: MotionVotes, members: MotionVotes, unit: int = 1) -> Verdict:
    """Decides a motion. `unit` is how many of `votes` are one vote.

    Raises LookupError with a rule of `quorums` or `majorities` that needs to know how many may
    vote. A `quorum` that needs this number is not checked.
    """
    short = [text for text in rules.quorums or () if not reaches_quorum(text, votes, members, unit)]
    if members.voted < (quorum_number(rules.quorum or 0, members.everybody) or 0):
        short.append(str(rules.quorum))

    needed = _majorities(rules)
    by_members = all(rule.of_members for _, rule in needed)
    cast = members if by_members else votes
    is_tied = rules.tie == "officers" and cast.yes == cast.no > 0
    lost = []
    for text, rule in needed:
        figures = members if rule.of_members else votes
        base = figures.everybody if rule.of_all else figures.yes + figures.no
        if base is None:
            raise LookupError(text)
        if not rule.has(figures.yes, base) and not (is_tied and rule.is_simple):
            lost.append(text)
    if not lost and not is_tied and cast.yes <= cast.no:  # such as 1/3 of all, but more say no
        lost.append(SIMPLE["members" if by_members else "votes"])

    if short:
        return Verdict("open", quorums=tuple(short))
    if lost:
        return Verdict("no" if votes.yes + votes.no else "open", majorities=tuple(lost))
    return Verdict("tie" if is_tied else "yes")


def _majorities(rules: m.Rules) -> list[tuple[str, Majority]]:
    """Returns each majority that "yes" needs, with its text."""
    if rules.threshold:
        part, whole = share(rules.threshold)
        rule = Majority(part, whole, is_more=False, of_all=False, of_members=False)
        return [(rules.threshold, rule)]
    return [(text, majority(text)) for text in rules.majorities or (SIMPLE["votes"],)]


def with_verdict(
    contest: m.Contest, result: Result, eligible: int | None, all_votes: int | None
) -> Result:
    """Returns the tally of a motion with its winner or its tie, and the notes that say why."""
    rules = contest.rules
    answers = motion_answers(contest)
    yes, no = answers["yes"], answers["no"]
    tally = result.tally or {}
    votes = MotionVotes(tally[yes], tally[no], result.ballots, all_votes)
    members = replace(votes, everybody=eligible)
    if heads := result.members:
        members = MotionVotes(heads.tally[yes], heads.tally[no], heads.ballots, eligible)

    is_old = has_old_tie_rule(contest)
    if is_old:
        rules = replace(rules, tie="lot")
    try:
        verdict = decide(rules, votes, members, m.VOTE if heads else 1)
    except LookupError as error:
        verdict = Verdict("open")
        notes = [unchecked(str(error.args[0]))]
    else:
        if rules.majorities or rules.quorums or heads:
            notes = [QUORUM_MISSED.format(text) for text in verdict.quorums]
            notes += [MAJORITY_MISSED.format(text) for text in verdict.majorities]
        else:
            notes = _threshold_notes(rules, verdict, members)
    is_tied = verdict.outcome == "tie" or (is_old and votes.yes == votes.no > 0)
    return replace(
        result,
        winners=(answers[verdict.outcome],) if verdict.outcome in answers else (),
        undecided=Undecided((yes, no), 1) if is_tied else UNSET,
        notes=Notes.of(*notes),
    )


def _threshold_notes(rules: m.Rules, verdict: Verdict, votes: MotionVotes) -> list[str]:
    """Returns the notes for rules that are written as `quorum` and `threshold`."""
    notes = []
    quorum = quorum_number(rules.quorum or 0, votes.everybody)
    if quorum is None:
        notes.append(unchecked(str(rules.quorum)))
    elif verdict.quorums:
        note = later("The quorum of {quorum} ballots was not reached: there are {ballots}.")
        return [Phrase(note, quorum=quorum, ballots=votes.voted)]
    elif quorum:
        note = later("The quorum of {quorum} ballots was reached: there are {ballots}.")
        notes.append(Phrase(note, quorum=quorum, ballots=votes.voted))
    part, whole = share(rules.threshold or "1/2")
    note = later('"Yes" needs more than half of the {cast} votes for yes or no, and has {yes}.')
    if part * 2 > whole:
        note = later(
            '"Yes" needs at least {part} of the {cast} votes for yes or no, and has {yes}.'
        )
    cast = votes.yes + votes.no
    return [*notes, Phrase(note, part=rules.threshold or "", cast=cast, yes=votes.yes)]


# --- votes that were sealed without `Rules.casting_vote` ---------------------------------------


def has_old_tie_rule(contest: m.Contest) -> bool:
    """Returns whether a motion is counted as if officers had no say, yet offers them every tie.

    That is wrong. But logs contain such decisions and communities have signed such results, so the
    count must reproduce them. People are shown the result of `corrected`.
    """
    rules = contest.rules
    is_needed = needs_casting_vote(contest.method, msgspec.structs.asdict(rules))
    return is_needed and not rules.casting_vote


def corrected(definition: m.Definition, result: Result, eligible: int | None) -> Result | None:
    """Returns the correct result if the old tie rule has led to another one, or else None."""
    contest = definition.contest
    if not has_old_tie_rule(contest) or not (result.undecided or result.ties):
        return None
    tally = replace(result, ties=())
    before = with_verdict(contest, tally, eligible, eligible)
    decisions = [m.TieDecision(tie.candidates, tie.chosen, tie.how or "") for tie in result.ties]
    if with_decision(before, decisions).winners != result.winners:
        return None  # the count had another `eligible`, so a correction would be a guess
    contest = replace(contest, rules=replace(contest.rules, casting_vote=CASTING_VOTE))
    right = with_decision(with_verdict(contest, tally, eligible, eligible), decisions)
    if {*right.winners} == {*result.winners} and right.undecided == result.undecided:
        return None
    others = phrases_of(result.notes)[len(before.notes) :]
    return replace(right, notes=Notes.of(*phrases_of(right.notes), *others))
