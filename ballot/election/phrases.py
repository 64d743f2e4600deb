"""English messages that can be translated later, once the reader's language is known."""

from __future__ import annotations

import re
from typing import Self, TypeVar

PLACEHOLDER = re.compile(r"\{([^{}\n]*)\}")
_Text = TypeVar("_Text", bound=str)


def later(text: _Text) -> _Text:  # noqa: UP047 - Babel would take `later[` for a call
    """Marks a text that `say` gets later, such as one of a table, so that translations have it."""
    return text


class Phrase(str):
    """An English text that remembers its key and values, so that `translated` can say it again.

    msgspec does not encode it: messages and files get `str(phrase)`.
    """

    key: str
    values: dict[str, int | str]

    def __new__(cls, key: str, /, **values: int | str) -> Self:
        def value(found: re.Match[str]) -> str:
            given = values.get(found[1], found[0])
            return f"{given:,}" if isinstance(given, int) else given

        phrase = super().__new__(cls, PLACEHOLDER.sub(value, key))
        phrase.key, phrase.values = key, values
        return phrase


def problem_of(error: Exception) -> str:
    """Returns the text of an error: the `Phrase` itself, if it was raised with one."""
    return next((each for each in error.args if isinstance(each, Phrase)), str(error))


class Notes(tuple[str, ...]):
    """Plain texts, which are encoded, signed and compared, with their `phrases` beside them."""

    phrases: tuple[str, ...]

    @classmethod
    def of(cls, *phrases: str) -> Self:
        """Returns the notes for some phrases or plain texts."""
        notes = cls(map(str, phrases))
        notes.phrases = phrases
        return notes


def phrases_of(notes: tuple[str, ...]) -> tuple[str, ...]:
    """Returns the phrases of some notes. Those that were decoded have only their English text."""
    return notes.phrases if isinstance(notes, Notes) else notes
