"""Members who vote for others. Only the officers' file has them: counting stays as it is.

The list of members can have a column that names who votes for this one. That member gets the link,
and the represented one gets the receipt.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from ballot.files.lists.people import People
from ballot.files.sheets.cells import key
from ballot.i18n.language import later, say, say_count
from ballot.office.database import Member, OfficeError, Proxy
from ballot.office.members.member_list import check_faults, number_columns

HEADING = "proxy"
_HEADING = re.compile(
    r"prox(?:y|ies)(?: holder)?|represented by|representative|voted? (?:for )?by"
    r"|vertreten durch|vertreter(?:in)?|bevollmächtigte[rn]?|vollmacht(?: an| für)?"
    r"|mandataire|procuration(?: à)?|représentée? par|delegat[oa]|delega(?: a)?|representante"
)


def with_proxies(
    people: People, members: Sequence[Member], most: int = 0, others: Sequence[Member] = ()
) -> list[Member]:
    """Returns the members of a list, with who votes for them. Raises OfficeError.

    `members` are those of the lines, in the same order, and `others` those who are members already.
    Nobody votes for more than `most`, unless it is 0. A column with another heading counts only if
    some cells name a member.
    """
    column = next((each for each in people.headings if _HEADING.fullmatch(key(each))), None)
    if column is None:
        return [*members]
    named = defaultdict[str, list[Member]](list)
    for member in others:
        for name in {key(member.name), key(member.email)} - {""}:
            named[name].append(member)
    for member, person in zip(members, people.people, strict=True):
        numbers = [person.cells[heading].strip() for heading in number_columns(people)]
        names = [key(member.name), key(member.email), *map(key, numbers)]
        for name in {*names, *(key(with_number(member.name, each)) for each in numbers)} - {""}:
            named[name].append(member)
    cells = [" ".join(person.cells[column].split()) for person in people.people]
    if key(column) != HEADING and not any(key(cell) in named for cell in cells):
        return [*members]
    wrong, found = list[tuple[int, str]](), list[Member]()
    lines = [person.line for person in people.people]
    represented = {m.number for m, cell in zip(members, cells, strict=True) if cell}
    represented |= {member.number for member in others if member.proxy}
    votes = Counter(member.proxy.number for member in others if member.proxy)
    for member, cell, line in zip(members, cells, lines, strict=True):
        if not cell:
            found.append(member)
            continue
        if fault := _fault(member, cell, named[key(cell)], represented):
            wrong.append((line, fault))
            continue
        (other,) = named[key(cell)]
        votes[other.number] += 1
        if 0 < most < votes[other.number]:
            fault = say_count(
                most,
                "{name} can vote for at most {n} other member.",
                "{name} can vote for at most {n} other members.",
                name=other.name,
            )
            wrong.append((line, fault))
        proxy = Proxy(other.number, other.name, other.email, other.language)
        found.append(replace(member, proxy=proxy))
    check_faults(wrong)
    return found


def with_number(name: str, number: object) -> str:
    """Returns "Jo Lee (2)", which names one of several members with this name."""
    return f"{name} ({number})"


def _fault(member: Member, cell: str, others: Sequence[Member], represented: set[int]) -> str:
    """Returns why this cell names nobody who can vote for a member, or nothing."""
    if not others:
        text = later("“{proxy}” should vote for {name}, and is not on this list.")
        return say(text, proxy=cell[:80], name=member.name)
    if len(others) > 1:
        text = later("Several members are called “{name}”. Write the mail address instead.")
        return say(text, name=cell[:80])
    if others[0].number == member.number:
        return say("{name} cannot vote for {name}. Leave the cell empty.", name=member.name)
    if others[0].number in represented:
        text = later("{proxy} has a proxy, and so cannot vote for {name}.")
        return say(text, proxy=others[0].name, name=member.name)
    return ""


def refreshed(members: Sequence[Member]) -> list[Member]:
    """Returns those for whom a member with a new name or address votes, as they are now."""
    now = {member.number: member for member in members}
    changed = []
    for member in members:
        if member.proxy is None or (other := now.get(member.proxy.number)) is None:
            continue
        is_gone = other.old_codes and not other.code
        email = "" if other.wrong or is_gone else other.email
        proxy = Proxy(other.number, other.name, email, other.language)
        if proxy != member.proxy:
            changed.append(replace(member, proxy=proxy))
    return changed


def represented_by(chosen: Iterable[Member], members: Iterable[Member]) -> list[Member]:
    """Returns those whose links some chosen members have got, apart from these."""
    numbers = {member.number for member in chosen}
    return [
        member
        for member in members
        if member.code and member.proxy and member.proxy.number in numbers
        if member.number not in numbers
    ]


def check_limit(members: Iterable[Member], most: int) -> None:
    """Raises OfficeError if somebody votes for more than `most` others, unless this is 0."""
    votes = Counter(member.proxy for member in members if member.proxy)
    for proxy, number in votes.most_common(1):
        if 0 < most < number:
            problem = say_count(
                number,
                "{name} would vote for {n} other, but the ballot paper allows {most}. "
                "Change the list, or this limit.",
                "{name} would vote for {n} others, but the ballot paper allows {most}. "
                "Change the list, or this limit.",
                name=proxy.name,
                most=most,
            )
            raise OfficeError(problem)


def by_proxy(members: Iterable[Member]) -> list[tuple[Proxy, list[str]]]:
    """Returns each proxy with the names of those represented, first who has the most."""
    found = defaultdict[Proxy, list[str]](list)
    for member in members:
        if member.proxy:
            found[member.proxy].append(member.name)
    return sorted(found.items(), key=lambda each: -len(each[1]))


def sentences(members: Iterable[Member]) -> list[str]:
    """Says who votes for whom, for the minutes."""
    return [
        say("{proxy} for {name}", proxy=member.proxy.name, name=member.name)
        for member in members
        if member.proxy
    ]
