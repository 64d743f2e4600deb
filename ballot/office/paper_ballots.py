"""Reads the paper ballots that officers enter, as typed totals or as an uploaded table."""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypeAlias
from urllib.parse import parse_qsl, urlencode

from ballot.election.messages import Choice, Contest, Definition, Totals
from ballot.election.paper_ballots import box_number
from ballot.election.paper_totals import allows_totals, totals_problem
from ballot.election.validation import KIND_OF_METHOD, choice_problem
from ballot.i18n.language import later, say, say_count, translated
from ballot.i18n.numbers import whole_number
from ballot.office.database import OfficeError
from ballot.report.names import candidate_names, with_usual_answers

Ballots: TypeAlias = tuple[tuple[int, Choice], ...]

NUMBER_CHARS_MAX = 7
BOXES_KEPT_MAX = 1_000
OTHERS: Final = {"blank": later("Blank"), "informal": later("Invalid")}
"""Totals that belong to no candidate, by their word in `Choice`."""


class EnteredBoxes:
    """The number of the box that each officer has entered last, until the site restarts.

    It comes from the form and never from the log, so officers notice if the log has other ballots.
    """

    def __init__(self) -> None:
        self._numbers: dict[tuple[str, str], dict[str, str]] = {}

    def enter(
        self, vote: str, officer: str, ballots: Mapping[str, Ballots], totals: Mapping[str, Totals]
    ) -> None:
        """Keeps the numbers for these ballots and totals of each question."""
        self._numbers.pop((vote, officer), None)
        self._numbers[vote, officer] = {
            key: box_number(each, totals.get(key)) for key, each in ballots.items()
        }
        if len(self._numbers) > BOXES_KEPT_MAX:
            del self._numbers[next(iter(self._numbers))]

    def numbers(self, vote: str, officer: str) -> Mapping[str, str]:
        """Returns the number for each question, or nothing."""
        return self._numbers.get((vote, officer), {})


def takes_totals(contest: Contest) -> bool:
    """Returns whether the total of each candidate is enough to count a question."""
    return KIND_OF_METHOD[contest.method] in ("a", "v") and most_choices(contest) == 1


def most_choices(contest: Contest) -> int:
    """Returns how many candidates a ballot can choose without ranks: a motion has one answer."""
    return 1 if contest.method == "motion" else contest.choices_limit


def number_of(text: str, what: str) -> int:
    """Parses a number from a form. An empty field means 0. Raises OfficeError."""
    text = "".join(text.split())
    if not text:
        return 0
    if (number := whole_number(text, NUMBER_CHARS_MAX)) is None:
        problem = later("{field}: “{text}” is not a valid number of ballots.")
        raise OfficeError(say(problem, field=what, text=text[:20]))
    return number


def from_totals(definition: Definition, totals: Mapping[str, str]) -> Ballots:
    """Converts totals, by candidate or `OTHERS`, into ballots. Raises OfficeError."""
    contest, title = definition.contest, definition.title
    if not takes_totals(contest) and {*totals} - {*OTHERS}:
        text = later(
            "A ballot for “{title}” can have more than one choice, so totals are not enough. "
            "Upload a spreadsheet with one ballot per row."
        )
        raise OfficeError(say(text, title=title))
    return tuple(
        (number, Choice("x" if id in OTHERS else KIND_OF_METHOD[contest.method], ((id,),)))
        for id, number in _numbers(definition, totals).items()
    )


def _numbers(definition: Definition, totals: Mapping[str, str]) -> dict[str, int]:
    """Returns the typed totals that are not 0. Raises OfficeError."""
    title = definition.title
    names = candidate_names(with_usual_answers(definition).contest)
    found = {}
    for id, text in totals.items():
        name = names[id].full if id in names else say(OTHERS.get(id, id))
        if number := number_of(text, say("“{title}”, {name}", title=title, name=name)):
            found[id] = number
    return found


def with_uploaded(
    definition: Definition, typed: Mapping[str, str], uploaded: Mapping[str, int], prefilled: str
) -> tuple[dict[str, str], str]:
    """Fills the fields of the form with the totals of a spreadsheet. Raises OfficeError.

    A candidate who has withdrawn has no field, and so gets no votes. Also returns the next
    `prefilled`: the values that came from a file, which another file replaces unless edited.
    """
    earlier = dict(parse_qsl(prefilled))
    typed = {id: "" if earlier.get(id) == text else text for id, text in typed.items()}
    if any(uploaded.get(id, n) != n for id, n in _numbers(definition, typed).items()):
        text = later(
            "The totals that you typed for “{title}” differ from those in the spreadsheet. Use "
            "only one of the two."
        )
        raise OfficeError(say(text, title=definition.title))
    filled = {id: str(uploaded.get(id, text)) for id, text in typed.items()}
    return filled, urlencode({id: text for id, text in filled.items() if text != typed[id]})


def box_content(
    definition: Definition, box: int, typed: Mapping[str, str], read: Ballots
) -> tuple[Ballots, Totals | None]:
    """Returns the known ballots of a question, and the totals of the rest. Raises OfficeError.

    `definition` has the candidates who stand now, and `read` the ballots of a spreadsheet.
    """
    if not allows_totals(definition):
        return from_totals(definition, typed) + read, None
    ballots = from_totals(definition, {id: typed[id] for id in OTHERS if id in typed}) + read
    votes = sorted((id, n) for id, n in _numbers(definition, typed).items() if id not in OTHERS)
    rest = box - sum(number for number, _ in ballots)
    if not votes or rest < 0:  # `check_box` compares these ballots with the box
        return ballots, None
    totals = Totals(rest, tuple(votes))
    if problem := totals_problem(definition, totals):
        reason = say("“{title}”: {reason}.", title=definition.title, reason=translated(problem))
        advice = say("Check the totals, and the numbers of blank and invalid ballots.")
        raise OfficeError(f"{reason} {advice}")
    return ballots, totals


def check_box(
    sealed: Mapping[str, Definition],
    box: int,
    ballots: Mapping[str, Ballots],
    totals: Mapping[str, Totals] | None = None,
) -> None:
    """Raises OfficeError if these ballots do not suit the question, or do not match the box."""
    for key, found in ballots.items():
        title = sealed[key].title
        for _, choice in found:
            if problem := choice_problem(sealed[key].contest, choice):
                raise OfficeError(say("“{title}”: {reason}.", title=title, reason=problem[1]))
        total = sum(number for number, _ in found)
        if totals and key in totals:
            total += totals[key].ballots
        if total != box:
            differs = say_count(
                box,
                "{n} ballot was in the box, but “{title}” has {total}.",
                "{n} ballots were in the box, but “{title}” has {total}.",
                title=title,
                total=total,
            )
            rule = say("Each ballot counts once for each question, even if it is blank.")
            raise OfficeError(f"{differs} {rule}")


@contextmanager
def nameless_file(content: bytes) -> Iterator[Path]:
    """Yields the path of a temporary file. On Linux, it vanishes even after a kill."""
    if sys.platform not in ("linux", "android"):
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, "file")
            path.write_bytes(content)
            yield path
        return

    with tempfile.TemporaryFile() as file:
        file.write(content)
        file.flush()
        yield Path(f"/proc/{os.getpid()}/fd/{file.fileno()}")  # another process reads workbooks
