"""Finds the members whom officers should check: those who may be listed twice, or get no email.

A family can share a member number or an address, and strangers can share a name. So this only
warns.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence

from ballot.files.lists.people import People
from ballot.files.name_finder import loose_keys
from ballot.files.sheets.cells import key
from ballot.i18n.language import later, say, say_count
from ballot.i18n.numbers import listing
from ballot.office.database import Member
from ballot.office.members.member_list import address_column, member_ids, person_of, plain_id
from ballot.office.members.name_columns import name_columns
from ballot.report.names import visible

GROUPS_SHOWN = 100
"""Enough for the couples of a club who share an address."""
GROUPS_PRINTED = 10
ENTRIES_SHOWN = 4
NAMES_SHOWN = 100
SAME_NUMBER = later("The member number {number} is on the list more than once: {names}.")
SAME_NAME = later("The same name is on the list more than once: {names}.")
SAME_ADDRESS = later("The same email address is on the list more than once: {names}.")
ADVICE = later("Each entry gets its own vote. If someone is listed twice, remove the extra entry.")
ADVICE_WHILE_WAITING = later(
    "Each entry gets its own vote. If someone would be listed twice, withdraw or decline the "
    "request."
)
ADVICE_BY_SHARE = later(
    "Each entry gets its own link and counts as a member. Check that no share is listed twice."
)


def listed_twice(
    members: Iterable[Member],
    new: Container[int] | None = None,
    advice: str = ADVICE,
    most: int = GROUPS_SHOWN,
) -> list[str]:
    """Returns warnings about members who may be one person, followed by what to do.

    With `new`, only groups that include one of these places in the list count. The warnings name
    the members of `most` groups.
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
        for text, group in groups[:most]
    ]
    if more := len(groups) - len(warnings):
        warnings.append(say("Other repeated numbers, names or addresses: {n}.", n=more))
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
    return listed_twice(members, new, most=GROUPS_PRINTED)


def without_emails(members: Sequence[Member]) -> list[str]:
    """Returns sentences that name the members of a draft whose link cannot be emailed."""
    found = []
    if missing := [each for each in members if not each.link_email]:
        sentence = say_count(
            len(missing),
            "{n} member has no email address and will need a printed letter.",
            "{n} members have no email address and will need printed letters.",
        )
        found.append(f"{sentence} ({names_of(missing)})")
    if wrong := [each for each in members if each.link_email and not each.has_link_address]:
        text = later(
            "These members will get no emails, because their address was marked as wrong in an "
            "earlier vote: {names}."
        )
        advice = say("After sealing, you can change this on the Members page.")
        found.append(f"{say(text, names=names_of(wrong))} {advice}")
    return found


def names_of(members: Sequence[Member]) -> str:
    """Lists the names of the first members."""
    names = [visible(each.name) for each in members[:NAMES_SHOWN]]
    return listing([*names, "…"] if len(members) > NAMES_SHOWN else names)


def _groups(members: Iterable[Member]) -> list[tuple[str, list[Member]]]:
    """Returns each group with its sentence. Repeated numbers come first: they are rarely meant.

    Names are the same whatever their accents, punctuation and word order.
    """
    by_id = defaultdict[str, list[Member]](list)
    by_name = defaultdict[tuple[str, ...], list[Member]](list)
    by_address = defaultdict[str, list[Member]](list)
    for member in members:
        if member.member_id:
            by_id[plain_id(member.member_id)].append(member)
        if member.name:
            for spelling in sorted(loose_keys(member.name)) or [(key(member.name),)]:
                by_name[spelling].append(member)
        if member.email:
            by_address[member.email.lower()].append(member)

    namesakes = (group for group in by_name.values() if not all(m.member_id for m in group))
    kinds = {SAME_NUMBER: by_id.values(), SAME_NAME: namesakes, SAME_ADDRESS: by_address.values()}
    found: dict[tuple[int, ...], tuple[str, list[Member]]] = {}
    for text, groups in kinds.items():
        for group in groups:
            if len(group) > 1:
                found.setdefault(tuple(each.number for each in group), (text, group))
    return [*found.values()]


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
