"""Marks English texts for translation where no reader, and so no language, is known yet."""

from __future__ import annotations

from typing import TypeVar

_Text = TypeVar("_Text", bound=str)


def later(text: _Text) -> _Text:
    """Marks a text that `say` gets later, such as one of a table, so that translations have it."""
    return text
