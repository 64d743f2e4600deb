"""Builds an election for files that have ballots and names, but no rules."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec

from ballot.election.counting.choices import Choices
from ballot.election.messages import SCORE_MAX, Candidate, Choice, Contest, Definition, Rules
from ballot.election.validation import KIND_OF_METHOD, definition_problem, new_rules
from ballot.files.dataset import OVERVOTED, Dataset
from ballot.files.reading import FileError


def plain_contest(
    file: Path, method: str, candidates: Sequence[Candidate], seats: int, *, line: int | None = None
) -> Contest:
    """Returns a contest with the usual rules of its method. Raises FileError."""
    given = {"ties_allowed": True} if method == "schulze" else {}
    rules = msgspec.convert(new_rules(method, given, seats), Rules)
    contest = Contest("question", method, tuple(candidates), rules, seats=seats)
    if problem := definition_problem(Definition("title", contest)):
        raise FileError(file, line, problem)
    return contest


def usual_method(seats: int) -> str:
    """Returns the method for ballots that rank candidates, if nobody has chosen one."""
    return "irv" if seats == 1 else "stv-scottish-wigm"


def with_best_score(contest: Contest, score: int) -> Contest:
    """Returns a contest in which this is the best score."""
    if score == SCORE_MAX:
        return contest
    rules = msgspec.structs.replace(contest.rules, max_score=score)
    return msgspec.structs.replace(contest, rules=rules)


def without_unranked(contest: Contest) -> Contest:
    """Returns a contest whose ballots say nothing about candidates without a rank.

    Only Schulze would count them as last, so other methods stay as they are.
    """
    if contest.method != "schulze":
        return contest
    rules = msgspec.structs.replace(contest.rules, unranked="not-compared")
    return msgspec.structs.replace(contest, rules=rules)


def plain_dataset(
    file: Path, title: str, contest: Contest, choices: Choices, *, notes: Sequence[str] = ()
) -> Dataset:
    """Returns an election with these ballots."""
    if KIND_OF_METHOD[contest.method] in "av":
        choices = Choices((_as_counted(choice, contest), n) for choice, n in choices.items())
    definition, count = Definition(title, contest), sum(choices.values())
    return Dataset(file, file.stem, definition, choices, count, notes=tuple(notes))


def _as_counted(choice: Choice, contest: Contest) -> Choice:
    """Replaces marks for too many candidates, which are possible on paper, by an overvote."""
    if choice.kind in "av" and len(choice.marks[0]) > contest.choices_limit:
        return OVERVOTED
    return choice
