"""The texts that have a translation. `test_language.py` checks that these are the marked ones."""

from __future__ import annotations

from functools import cache
from pathlib import Path

from babel.messages.pofile import read_po

import ballot
from ballot.i18n.language import FOLDER

ROOT = Path(ballot.__file__).parent


@cache
def messages():
    """Returns each text once. One with a plural is a pair."""
    with (ROOT / FOLDER / "de.po").open("rb") as file:
        return [message.id for message in read_po(file) if message.id]
