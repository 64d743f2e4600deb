"""Questions to a person about a table of ballots, and the answers: `ballot count --read`."""

import re
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple, get_args

import msgspec

from ballot.files.dataset import Dataset
from ballot.files.reading import FileError
lazy from otp.core.system import extras  # slow to import

Numbers = Literal["ranks", "highest-best", "scores", "candidate-numbers", "marks"]
Shape = Literal["grid", "ranking", "cell", "long", "tally", "turned", "words", "places"]


class ReadOptions(msgspec.Struct, frozen=True):
    """The user's instructions for reading a table: `ballot count --read`.

    Columns are named by their heading, or by their number if they have none.
    """

    shape: Shape | None = None
    turned: bool = False
    columns: tuple[int, ...] = ()
    words: str = ""
    numbers: Numbers | None = None
    unranked: str | None = None
    candidate: tuple[str, ...] = ()
    ignore: tuple[str, ...] = ()
    count: str | None = None
    withdrawn: tuple[str, ...] = ()
    question: str | None = None
    sheet: str | None = None
    separator: str | None = None
    split: str | None = None
    heading: int | None = None
    ballots: tuple[int, ...] = ()
    no_ballots: tuple[int, ...] = ()
    last: bool = False
    as_written: bool = False
    all_responses: bool = False
    overvote: str | None = None
    vacant: tuple[str, ...] = ()
    as_candidate: bool = False


_LISTS = ("candidate", "ignore", "withdrawn", "vacant")
_TEXTS = ("count", "question", "sheet", "separator", "split", "words")
_NUMBERED = ("ballots", "no-ballots", "columns")
_OVERVOTES = ("exhaust", "skip", "equal", "first-choices", "not-counted")
_ONE_OF = {"shape": get_args(Shape), "unranked": ("last", "left-out"), "overvote": _OVERVOTES}
_SPAN = re.compile(r"([0-9]{1,9})|([0-9]{1,4})-([0-9]{1,4})")

SIGN_NAMES = {"tab": "\t", "line": "\n", "no": ""}
"""Names for the values of `separator=` and `split=` that are hard to type."""

READ_VALUES = (
    "ranks, highest-best, scores, candidate-numbers, marks, last, as-written, candidate=COLUMN,"
    " ignore=COLUMN, count=COLUMN, withdrawn=NAME, question=TEXT, sheet=NAME, heading=LINE,"
    " ballots=LINE, no-ballots=LINE, separator=SIGN, split=SIGN, columns=3-7, words=BEST>NEXT,"
    f" unranked=last|left-out, shape={'|'.join(get_args(Shape))}, all-responses,"
    f" overvote={'|'.join(_OVERVOTES)}, vacant=NAME, as-candidate"
)
"""The values of `--read`, as its help and errors list them."""


def told(words: Sequence[str], before: ReadOptions | None = None) -> ReadOptions:
    """Parses values of `--read`, and applies them on top of `before`. Raises ValueError."""
    given: dict[str, Any] = msgspec.structs.asdict(before or ReadOptions())
    for word in words:
        name, _, value = word.partition("=")
        field, numbers = name.replace("-", "_"), _numbers(value)
        if word in get_args(Numbers):
            given["numbers"] = word
        elif word == "shape=turned":  # it can have a further shape
            given |= {"turned": True, "shape": "places" if given["shape"] == "places" else None}
        elif word == "shape=grid":
            given |= {"turned": False, "shape": value}
        elif word in ("last", "all-responses"):
            given |= {"last": word == "last", "all_responses": word != "last"}
        elif word == "as-written":
            given[field] = True
        elif word == "as-candidate":
            given |= {"as_candidate": True, "vacant": ()}
        elif value and name in _LISTS:
            given[field] = (*given[field], value)
        elif (value and name in _TEXTS) or value in _ONE_OF.get(name, ()):
            given[field] = SIGN_NAMES.get(value, value) if name in ("separator", "split") else value
        elif numbers and name in _NUMBERED:
            given[field] = (*(() if name == "columns" else given[field]), *numbers)
        elif len(numbers) == 1 and name == "heading":
            given[field] = numbers[0]
        else:
            raise ValueError(f"{word[:80]!r} is not one of {READ_VALUES}")

    return ReadOptions(**given)


def name_of_sign(sign: str) -> str:
    """Returns how `separator=` and `split=` name a character."""
    return next((name for name, one in SIGN_NAMES.items() if one == sign), sign)


def _numbers(text: str) -> list[int]:
    """Returns the numbers in a list such as 2,4-6, or an empty list for any other text."""
    numbers: list[int] = []
    for span in map(_SPAN.fullmatch, text.replace(" ", "").split(",")):
        if span is None:
            return []
        numbers += range(int(span[1] or span[2]), int(span[1] or span[3]) + 1)
    return [*dict.fromkeys(numbers)]


class Answer(NamedTuple):
    """An answer to a question about a table: values of `--read`, another `--method`, or both."""

    text: str
    read: tuple[str, ...] = ()
    method: str = ""

    def options(self) -> str:
        """Returns the options that give this answer, for a shell."""
        read = (word for value in self.read for word in ("--read", value))
        return for_shell([*(("--method", self.method) if self.method else ()), *read])


class Doubt(NamedTuple):
    """A question about a table, with its answers. The first one is the likeliest."""

    question: str
    answers: tuple[Answer, ...]


class UnreadableTable(ValueError):
    """A table has no reading for this method and these values of `--read`."""


class AmbiguousTable(FileError):
    """A table, or another file without rules, has several interpretations with different winners.

    `doubt` has the question and answers.
    """

    def __init__(self, file: Path, doubt: Doubt) -> None:
        self.doubt = doubt
        answers = "; ".join(f"{one.text}: {one.options()}" for one in doubt.answers)
        super().__init__(file, None, f"{doubt.question} {answers}")


def with_unused(data: Dataset, read: Sequence[str]) -> Dataset:
    """Adds a warning for each value of `--read` that does not apply to this kind of file."""
    notes = []
    for value in read:
        name = value.partition("=")[0]
        if name in ("vacant", "as-candidate"):
            if data.has_own_rules:
                notes.append(f"--read {value} was ignored because this vote has its own rules.")
        elif not data.read and name != "withdrawn":
            notes.append(f"--read {value} was ignored because this file is not a table.")
    return msgspec.structs.replace(data, notes=(*data.notes, *notes))


def command(where: Path | str, options: Sequence[tuple[str, str]]) -> str:
    """Returns the command that counts a file with these options, for a shell."""
    words = ["ballot", "count", f"./{where}" if f"{where}".startswith("-") else f"{where}"]
    for name, value in options:
        words += (
            [f"{name}={value}"] if value.startswith("-") else [name, value] if value else [name]
        )
    return for_shell(words)


def for_shell(words: Sequence[str]) -> str:
    """Joins words for this system's shell."""
    return extras.for_shell(words) if sys.platform == "win32" else shlex.join(words)
