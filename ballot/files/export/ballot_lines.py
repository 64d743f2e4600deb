"""Reads and writes ballots.jsonl: a ballot in each line, and the number of identical ones."""

from collections import Counter
from collections.abc import Container, Iterator, Mapping
from pathlib import Path

import msgspec

from ballot.election.messages import Choice, Contest, Marks
from ballot.election.scores import choice_to_scores, scores_to_choice
from ballot.election.validation import KIND_OF_METHOD, choice_problem, name_problem
from ballot.files.dataset import OVERVOTED, BallotGroup
from ballot.files.reading import Problems, read_blocks

LINE_EXAMPLE = {
    "r": 'a ballot in JSON, such as {"n": 3, "r": [["c01"], ["c02"]]}',
    "a": 'a ballot in JSON, such as {"n": 3, "a": ["c01", "c02"]}',
    "v": 'a ballot in JSON, such as {"n": 3, "v": ["c01"]}',
    "s": 'a ballot in JSON, such as {"n": 3, "s": {"c01": 5, "c02": 1}}',
}
"""What errors say about the format of a line, by kind of ballot."""

DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""The errors that msgspec raises for a damaged line."""


class BallotLine(msgspec.Struct, gc=False, omit_defaults=True):
    """One line of the file, with exactly one of r, a, v, s and x."""

    n: int
    p: str | None = None
    r: Marks | None = None
    a: tuple[str, ...] | None = None
    v: tuple[str, ...] | None = None
    s: dict[str, int] | None = None
    x: str | None = None


_decode = msgspec.json.Decoder(BallotLine).decode


class RankedLine(msgspec.Struct, gc=False, forbid_unknown_fields=True):
    """A line with a ranked ballot. Its marks are decoded only once for all equal ballots."""

    n: int
    r: msgspec.Raw
    p: str | None = None


def read_groups(
    file: Path, contest: Contest, *, by_precinct: bool, notes: list[str] | None = None
) -> tuple[BallotGroup, ...]:
    """Returns all groups of equal ballots, in the order of the file. Raises FileError."""
    kind = KIND_OF_METHOD[contest.method]
    example = LINE_EXAMPLE[kind]
    keeps_precincts = by_precinct or kind != "r"
    decode_ranked = msgspec.json.Decoder(RankedLine).decode
    problems = Problems(file)
    numbers: dict[Choice, int] = {}  # a number is faster to hash than a choice
    rankings: dict[bytes, int] = {}  # the same numbers, by the marks as they are in the file
    precincts: set[str | None] = set()
    groups: dict[tuple[int, str | None], int] = {}

    line: RankedLine | BallotLine
    for first, block in read_blocks(file, example, notes):
        for line_number, text in enumerate(block.split(b"\n"), start=first):
            try:
                line = decode_ranked(text)
                marks = bytes(line.r)
            except DECODE_ERRORS:  # an error, an empty line, or another kind of ballot
                marks = b""

            number = rankings.get(marks)
            if number is None or line.n < 1 or line.p not in precincts:
                if not text.strip():
                    continue
                try:
                    line, choice = _checked(text, contest, numbers)
                except ValueError as error:
                    problems.add(line_number, f"{error}; expected {example}")
                    continue
                number = numbers.setdefault(choice, len(numbers))
                precincts.add(line.p)
                if marks:
                    rankings[marks] = number

            group = number, line.p if keeps_precincts else None
            groups[group] = groups.get(group, 0) + line.n

    problems.check()
    choices = list(numbers)
    return tuple(BallotGroup(choices[i], p, n) for (i, p), n in groups.items())


def _checked(text: bytes, contest: Contest, valid: Container[Choice]) -> tuple[BallotLine, Choice]:
    """Returns a line and its choice, which is checked unless it is `valid`. Raises ValueError."""
    try:
        line = _decode(text)
    except DECODE_ERRORS as error:
        raise ValueError(f"not a ballot: {error}") from None
    choice = _choice(line, contest)
    if choice not in valid and (invalid := choice_problem(contest, choice)):
        raise ValueError(invalid[1])
    if line.n < 1:
        raise ValueError(f"n is {line.n}; it must be at least 1")
    if line.p is not None and (problem := name_problem("precinct p", line.p)):
        raise ValueError(problem)
    return line, choice


def _choice(line: BallotLine, contest: Contest) -> Choice:
    """Returns the marks of a line. Raises ValueError."""
    if sum(marks is not None for marks in (line.r, line.a, line.v, line.s, line.x)) != 1:
        raise ValueError("a ballot must have exactly one of r, a, v, s and x")
    if line.r is not None:
        return Choice("r", line.r)
    if line.x is not None:
        return Choice("x", ((line.x,),))
    if line.s is not None:
        return scores_to_choice(line.s, contest)
    chosen = line.a if line.a is not None else line.v or ()
    if len(chosen) > contest.choices_limit:  # possible on paper, and never tallied
        return OVERVOTED
    return Choice("v" if line.a is None else "a", (chosen,))


def ballot_lines(contest: Contest, ballots: Mapping[Choice, int]) -> Iterator[BallotLine]:
    """Yields a line for all equal ballots.

    Nothing shows when a ballot was cast, or in which order its voter has named equal candidates.
    """
    equal: Counter[Choice] = Counter()
    for choice, n in ballots.items():
        equal[without_order(choice, contest)] += n
    for choice, n in sorted(equal.items(), key=lambda item: (item[0].kind, item[0].marks)):
        match choice.kind:
            case "r":
                yield BallotLine(n, r=choice.marks)
            case "a":
                yield BallotLine(n, a=choice.marks[0])
            case "v":
                yield BallotLine(n, v=choice.marks[0])
            case "s":
                yield BallotLine(n, s=choice_to_scores(choice, contest))
            case "x":
                yield BallotLine(n, x=choice.marks[0][0])


def without_order(choice: Choice, contest: Contest) -> Choice:
    """Returns the only form of a ballot with this meaning."""
    if choice.kind == "s":
        return scores_to_choice(choice_to_scores(choice, contest), contest)
    cells = [tuple(sorted(cell)) for cell in choice.marks]
    while choice.kind == "r" and cells and not cells[-1]:
        cells.pop()
    return Choice(choice.kind, tuple(cells))
