"""Decides a motion: first its quorum, then its majorities, and only then a tie.

Rules have two notations: `quorum` and `threshold`, or `quorums` and `majorities`. `decide` reads
both. Each keeps its own notes, because communities have signed results with these words.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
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
from ballot.election.validation import motion_answers, needs_casting_vote


class Verdict(msgspec.Struct, frozen=True):
    """The outcome of a motion, and the rules that it has missed.

    With "tie", officers decide. With "open", the motion is neither carried nor rejected.
    """

    outcome: Literal["yes", "no", "tie", "open"]
    quorums: tuple[str, ...] = ()
    majorities: tuple[str, ...] = ()


def decide(
    rules: m.Rules, short: Sequence[str], lost: Sequence[str], cast: Mapping[str, tuple[int, int]]
) -> Verdict:
    """Decides a motion whose ballots miss the quorums in `short` and the majorities in `lost`.

    `cast` has the numbers of yes and no, in "votes" and in "members".
    """
    if short:
        return Verdict("open", quorums=tuple(short))
    needed = dict(_majorities(rules))
    unit = "members" if all(rule.of_members for rule in needed.values()) else "votes"
    yes, no = cast[unit]
    if not lost and yes > no:
        return Verdict("yes")
    is_settled = yes != no or any(not needed[text].is_simple for text in lost)
    if not is_settled and yes and rules.tie == "officers":
        return Verdict("tie")
    # "Yes" can have its majority, such as 1/3 of all votes, while more say no.
    missed = tuple(lost) or (SIMPLE[unit],)
    return Verdict("no" if any(cast["votes"]) else "open", majorities=missed)


def _missed(
    rules: m.Rules, votes: MotionVotes, members: MotionVotes, unit: int
) -> tuple[list[str], list[str]]:
    """Returns the quorums and the majorities that are not reached. One vote is `unit` of `votes`.

    Raises LookupError with a rule of `quorums` or `majorities` that needs to know how many may
    vote. A `quorum` that needs this number is not checked.
    """
    short = [text for text in rules.quorums or () if not reaches_quorum(text, votes, members, unit)]
    if members.voted < (quorum_number(rules.quorum or 0, members.everybody) or 0):
        short.append(str(rules.quorum))
    lost = []
    for text, rule in _majorities(rules):
        totals = members if rule.of_members else votes
        base = totals.everybody if rule.of_all else totals.yes + totals.no
        if base is None:
            raise LookupError(text)
        if not rule.has(totals.yes, base):
            lost.append(text)
    return short, lost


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
        short, lost = _missed(rules, votes, members, m.VOTE if heads else 1)
    except LookupError as error:
        verdict = Verdict("open")
        notes = [unchecked(str(error.args[0]))]
    else:
        cast = {"votes": (votes.yes, votes.no), "members": (members.yes, members.no)}
        verdict = decide(rules, short, lost, cast)
        has_lists = rules.majorities or rules.quorums or heads
        notes = _missed_notes(verdict) if has_lists else _threshold_notes(rules, verdict, members)
    result = _with_outcome(result, answers, verdict, notes)
    if is_old and votes.yes == votes.no > 0:
        return replace(result, undecided=Undecided((yes, no), 1))
    return result


def _with_outcome(
    result: Result, answers: Mapping[str, str], verdict: Verdict, notes: Sequence[str]
) -> Result:
    tie = Undecided((answers["yes"], answers["no"]), 1)
    return replace(
        result,
        winners=(answers[verdict.outcome],) if verdict.outcome in answers else (),
        undecided=tie if verdict.outcome == "tie" else UNSET,
        ties=(),
        notes=Notes.of(*notes),
    )


def _missed_notes(verdict: Verdict) -> list[str]:
    """Returns the notes for rules that are written as `quorums` and `majorities`."""
    quorums = map(QUORUM_MISSED.format, verdict.quorums)
    return [*quorums, *map(MAJORITY_MISSED.format, verdict.majorities)]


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


def corrected(definition: m.Definition, result: Result) -> Result | None:
    """Returns the correct result if the old tie rule has led to another one, or else None.

    The signed notes say which rules were missed, so this needs neither the ballots nor the roll.
    """
    contest = definition.contest
    if not has_old_tie_rule(contest) or not (result.undecided or result.ties):
        return None
    rules = contest.rules
    short = [text for text in rules.quorums or () if QUORUM_MISSED.format(text) in result.notes]
    lost = [text for text, _ in _majorities(rules) if MAJORITY_MISSED.format(text) in result.notes]
    answers = motion_answers(contest)
    tally = result.tally or {}
    cast = dict.fromkeys(("votes", "members"), (tally[answers["yes"]], tally[answers["no"]]))
    outdated = _missed_notes(decide(replace(rules, tie="lot"), short, lost, cast))
    if not {*outdated} <= {*result.notes}:  # the count could not check a rule
        return None
    verdict = decide(rules, short, lost, cast)
    others = (note for note in phrases_of(result.notes) if note not in outdated)
    decisions = [m.TieDecision(tie.candidates, tie.chosen, tie.how or "") for tie in result.ties]
    right = _with_outcome(result, answers, verdict, [*_missed_notes(verdict), *others])
    right = with_decision(right, decisions)
    is_same = {*right.winners} == {*result.winners} and right.undecided == result.undecided
    return None if is_same else right
