"""Questions to a person about a table of ballots, and the answers: `ballot count --read`."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple, get_args

import msgspec

from ballot.files.reading import FileError

Numbers = Literal["ranks", "highest-best", "scores", "candidate-numbers", "marks"]


class ReadOptions(msgspec.Struct, frozen=True):
    """Statements of a person about a table: `ballot count --read`.

    Columns are named by their heading, or by their number if they have none.
    """

    numbers: Numbers | None = None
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


_LISTS = ("candidate", "ignore", "withdrawn")
_TEXTS = ("count", "question", "sheet", "separator", "split")
_LINES = ("ballots", "no-ballots")

SIGNS = {"tab": "\t", "line": "\n", "no": ""}
"""Signs that are difficult to type, for `separator` and `split`."""

TOLD = (
    "ranks, highest-best, scores, candidate-numbers, marks, last, as-written, candidate=COLUMN,"
    " ignore=COLUMN, count=COLUMN, withdrawn=NAME, question=TEXT, sheet=NAME, heading=LINE,"
    " ballots=LINE, no-ballots=LINE, separator=SIGN, split=SIGN"
)
"""The values of `--read`."""


def told(words: Sequence[str]) -> ReadOptions:
    """Returns what the values of `--read` say. Raises ValueError."""
    given: dict[str, Any] = {}
    for word in words:
        name, _, value = word.partition("=")
        field = name.replace("-", "_")
        is_line = value.isascii() and value.isdecimal() and len(value) < len("1000000000")
        if word in get_args(Numbers):
            given["numbers"] = word
        elif word in ("last", "as-written"):
            given[field] = True
        elif value and name in _LISTS:
            given[field] = (*given.get(field, ()), value)
        elif value and name in _TEXTS:
            given[field] = SIGNS.get(value, value) if name in ("separator", "split") else value
        elif is_line and name in _LINES:
            given[field] = (*given.get(field, ()), int(value))
        elif is_line and name == "heading":
            given[field] = int(value)
        else:
            raise ValueError(f"{word[:80]!r} is not one of {TOLD}")
    return ReadOptions(**given)


class Answer(NamedTuple):
    """An answer to a question about a table.

    - read, method: the value of `--read` or of `--method` that says the same
    - change: turns the likeliest `roles.Reading` into the one that follows
    """

    text: str
    read: str = ""
    method: str = ""
    change: Callable[[Any], Any] = lambda reading: reading

    @property
    def option(self) -> tuple[str, str]:
        """Returns the option of `ballot count` that gives this answer, and its value."""
        return ("--method", self.method) if self.method else ("--read", self.read)


class Doubt(NamedTuple):
    """A question about a table, with its answers. The first one is the likeliest.

    `is_sure`: it is asked in any case, not only if others would win.
    """

    question: str
    answers: tuple[Answer, ...]
    is_sure: bool = False


class UnreadableTable(ValueError):
    """The table cannot be read for this method. `doubt` asks about it, if an answer can help.

    `is_sure`: the table has ballots, so nothing else has to be tried.
    """

    def __init__(self, what: str | Doubt, *, is_sure: bool = False) -> None:
        super().__init__(what if isinstance(what, str) else what.question)
        self.doubt, self.is_sure = (None if isinstance(what, str) else what), is_sure


class AmbiguousTable(FileError):
    """A table has several meanings, with other winners. `doubt` has the question and answers."""

    def __init__(self, file: Path, doubt: Doubt) -> None:
        self.doubt = doubt
        answers = "; ".join(
            f"{answer.text}: {shlex.join(answer.option)}" for answer in doubt.answers
        )
        super().__init__(file, None, f"{doubt.question} {answers}")


def command(where: Path | str, options: Sequence[tuple[str, str]]) -> str:
    """Returns the command that counts a file with these options, for a shell."""
    words = ["ballot", "count", f"./{where}" if f"{where}".startswith("-") else f"{where}"]
    for name, value in options:
        words += (
            [f"{name}={value}"] if value.startswith("-") else [name, value] if value else [name]
        )
    return shlex.join(words)
