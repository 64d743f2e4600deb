"""The names under which results show candidates, and by which people then ask for them."""

from __future__ import annotations

import unicodedata
from collections import Counter
from collections.abc import Sequence

import msgspec

from ballot.election.messages import Candidate

SHORT_CHARS_MAX = 40
"""Longer names are cut in sentences and diagrams. Tables always have the full name."""

PARTY_CHARS_MAX = 30
"""A longer party does not fit behind a name in a sentence."""


class Name(msgspec.Struct, frozen=True):
    """The name of a candidate. `party` can come from a name such as "Bob Kiss (Progressive)"."""

    full: str
    short: str
    party: str = ""


def short_names(candidates: Sequence[Candidate]) -> dict[str, Name]:
    """Returns the name of each candidate by its id.

    All short names differ. Candidates of the same name get their party, as in "Ann Ames (Greens)",
    or their number on the ballot paper, as in "Ann Ames (no. 2)".
    """
    split = [_split(c) for c in candidates]
    uses = Counter(alike(name) for name, _ in split)
    split = [
        (name, party) if uses[alike(name)] == 1 else (c.name, c.party or "")
        for c, (name, party) in zip(candidates, split, strict=True)
    ]
    uses = Counter(alike(name) for name, _ in split)
    short = [cut(name, SHORT_CHARS_MAX) for name, _ in split]
    short_uses = Counter(map(alike, short))
    members = Counter((alike(name), party) for name, (_, party) in zip(short, split, strict=True))
    names: dict[str, Name] = {}
    for i, (candidate, (name, party)) in enumerate(zip(candidates, split, strict=True)):
        full, brief = name, short[i]
        if short_uses[alike(brief)] > 1:
            by_party = 0 < len(party) <= PARTY_CHARS_MAX and members[alike(brief), party] == 1
            mark = f" ({party})" if by_party else f" (no. {_number(candidate, i + 1)})"
            brief += mark
            if uses[alike(full)] > 1 and not by_party:  # else the party stands beside it
                full += mark
        names[candidate.id] = Name(full, brief, party)
    return names


def alike(name: str) -> str:
    """Returns what is equal for names that readers take for the same."""
    return " ".join(unicodedata.normalize("NFKC", name).casefold().split())


def _number(candidate: Candidate, place: int) -> str:
    """Returns the number of a candidate: that in an id such as "Ann Ames (2)", else the place."""
    number = candidate.id.removeprefix(f"{candidate.name} (").removesuffix(")")
    return number if number.isdecimal() and number != candidate.id else str(place)


def _split(candidate: Candidate) -> tuple[str, str]:
    """Separates a party in brackets from the name."""
    name, bracket, party = candidate.name.partition(" (")
    if candidate.party or not bracket or not name or not party.endswith(")"):
        return candidate.name, candidate.party or ""
    return name, party[:-1]


def cut(text: str, limit: int) -> str:
    """Returns at most `limit` characters, with an ellipsis if there were more."""
    return text if len(text) <= limit else text[: limit - 1].rstrip() + "…"
