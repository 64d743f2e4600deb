"""Builds an election for files that have ballots and names, but no rules."""

from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ballot.election.counting.choices import Choices
from ballot.election.edition import with_edition
from ballot.election.messages import SCORE_MAX, Candidate, Choice, Contest, Definition, Rules
from ballot.election.validation import KIND_OF_METHOD, definition_problem, new_rules
from ballot.files.dataset import OVERVOTED, Dataset
from ballot.files.reading import FileError
from ballot.files.sheets.cells import key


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
    return replace(contest, rules=replace(contest.rules, max_score=score))


def without_unranked(contest: Contest) -> Contest:
    """Returns a contest whose ballots say nothing about candidates without a rank.

    Only Schulze would count them as last, so other methods stay as they are.
    """
    if contest.method != "schulze":
        return contest
    return replace(contest, rules=replace(contest.rules, unranked="not-compared"))


def overvote_values(method: str) -> tuple[str, ...]:
    """Returns the values of `--read overvote=` that apply to a method."""
    if method == "plurality":
        return "first-choices", "not-counted"
    if method == "schulze":
        return "equal", "exhaust", "skip"
    return ("exhaust", "skip") if KIND_OF_METHOD[method] == "r" else ()


def with_overvote(contest: Contest, value: str | None) -> Contest:
    """Returns a contest with this rule for several candidates at one rank, if it has ranks."""
    if value not in ("skip", "exhaust") or value not in overvote_values(contest.method):
        return contest
    return replace(
        contest, rules=replace(contest.rules, overvote=value, ties_allowed=msgspec.UNSET)
    )


def plain_dataset(
    file: Path, title: str, contest: Contest, choices: Choices, *, notes: Sequence[str] = ()
) -> Dataset:
    """Returns an election with these ballots. Without a title, it has the name of its file."""
    if KIND_OF_METHOD[contest.method] in "av":
        choices = Choices((_as_counted(choice, contest), n) for choice, n in choices.items())
    # Neither a hash nor an output takes the bytes of a file's name that are not in UTF-8.
    name, *notes = (text.encode(errors="replace").decode() for text in (file.stem, *notes))
    definition = Definition(title or name, contest)
    return Dataset(file, name, definition, choices, sum(choices.values()), notes=tuple(notes))


def with_options(definition: Definition, names: Sequence[str]) -> Definition:
    """Returns a definition in which exactly these names have `none_of_the_above`."""
    contest, wanted = definition.contest, {*map(key, names)}
    candidates = tuple(
        replace(each, none_of_the_above=key(each.name) in wanted) for each in contest.candidates
    )
    return replace(definition, contest=replace(contest, candidates=candidates))


def with_vacancy_options(data: Dataset, names: Sequence[str]) -> Dataset:
    """Returns an election in which exactly the options of these names can leave seats vacant."""
    if not names:
        return data
    return replace(data, definition=with_edition(with_options(data.definition, names)))


def _as_counted(choice: Choice, contest: Contest) -> Choice:
    """Replaces marks for too many candidates, which are possible on paper, by an overvote."""
    if choice.kind in "av" and len(choice.marks[0]) > contest.choices_limit:
        return OVERVOTED
    return choice
