"""Finds members who may be on a list twice, such as with a private and a work address.

A family can share a member number, and strangers can share a name. So this only warns.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence

from ballot.files.lists.people import People
from ballot.files.sheets.cells import key
from ballot.i18n.language import later, say
from ballot.i18n.numbers import listing
from ballot.office.database import Member
from ballot.office.members.member_list import address_column, member_ids, person_of, plain_id
from ballot.office.members.name_columns import name_columns
from ballot.report.names import visible

GROUPS_SHOWN = 10
ENTRIES_SHOWN = 4
SAME_NUMBER = later("The member number {number} is on the list more than once: {names}.")
SAME_NAME = later("The same name is on the list more than once: {names}.")
ADVICE = later("Each entry gets its own vote. If someone is listed twice, remove the extra entry.")
ADVICE_WHILE_WAITING = later(
    "Each entry gets its own vote. If someone would be listed twice, withdraw or decline the "
    "request."
)
ADVICE_BY_SHARE = later(
    "Each entry gets its own link and counts as a member. Check that no share is listed twice."
)


def listed_twice(
    members: Iterable[Member], new: Container[int] | None = None, advice: str = ADVICE
) -> list[str]:
    """Returns warnings about members who may be one person, followed by what to do.

    With `new`, only groups that include one of these places in the list count.
    """
    groups = [
        (text, group)
        for text, group in _groups(members)
        if new is None or any(member.number in new for member in group)
        if not _is_one_owner(group)
    ]
    if not groups:
        return []
    warnings = [
        say(text, number=visible(group[0].member_id), names=_entries(group))
        for text, group in groups[:GROUPS_SHOWN]
    ]
    if more := len(groups) - len(warnings):
        warnings.append(say("Other repeated numbers or names: {n}.", n=more))
    by_share = any(group[0].share for _, group in groups)
    return [*warnings, say(ADVICE_BY_SHARE if by_share else advice)]


def added_twice(members: Iterable[Member], new: Container[int]) -> list[str]:
    """Returns the warnings about additions to a sealed list. Removed members do not count."""
    listed = [each for each in members if each.code or each.number in new]
    are_added = all(each.code for each in listed)
    return listed_twice(listed, new, ADVICE if are_added else ADVICE_WHILE_WAITING)


def rows_listed_twice(people: People, new: Container[int] | None = None) -> list[str]:
    """Returns the warnings for a table of any content. `new` has places, counted from 0."""
    names = name_columns(people)
    email = address_column(people)
    members = (
        Member(
            number=place,
            name=" ".join(word for heading in names for word in row.cells[heading].split()),
            email=row.cells[email] if email else "",
            member_id=id,
        )
        for place, (row, id) in enumerate(zip(people.people, member_ids(people), strict=True))
    )
    return listed_twice(members, new)


def _groups(members: Iterable[Member]) -> list[tuple[str, list[Member]]]:
    """Returns each group with its sentence. Repeated numbers come first: they are rarely meant."""
    by_id = defaultdict[str, list[Member]](list)
    by_name = defaultdict[str, list[Member]](list)
    for member in members:
        if member.member_id:
            by_id[plain_id(member.member_id)].append(member)
        if member.name:
            by_name[key(member.name)].append(member)
    found = [(SAME_NUMBER, group) for group in by_id.values() if len(group) > 1]
    for group in by_name.values():
        if len(group) > 1 and not all(member.member_id for member in group):
            found.append((SAME_NAME, group))
    return found


def _is_one_owner(group: Sequence[Member]) -> bool:
    """Returns whether officers get the question of `owners` about this group instead."""
    return bool(group[0].share) and len({*map(person_of, group)}) == 1


def _entries(group: Sequence[Member]) -> str:
    no_address = say("no address")
    entries = [
        visible(f"{member.name} ({member.email or no_address})".strip())
        for member in group[:ENTRIES_SHOWN]
    ]
    return listing([*entries, "…"] if len(group) > ENTRIES_SHOWN else entries)
