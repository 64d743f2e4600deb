"""The search for members, at the desk and on the Members page."""

from __future__ import annotations

from collections.abc import Iterable

from ballot.files.name_finder import search
from ballot.office.database import Member


def find_members(typed: str, members: Iterable[Member]) -> list[Member]:
    """Returns the members whose name, email address or proxy matches, an exact name first."""
    return search(typed, members, _texts)


def _texts(member: Member) -> tuple[str, ...]:
    return member.name, member.email, member.proxy.name if member.proxy else ""
