"""Handles owners of several shares: rows with the same name and address.

They can be one owner of several flats, or father and son. Only officers know.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence

from msgspec.structs import replace

from ballot.election import majorities
from ballot.election.messages import Definition
from ballot.i18n.language import later, say
from ballot.i18n.numbers import listing
from ballot.office.database import Member, OfficeError
from ballot.office.members.member_list import person_of
from ballot.report.names import visible

NAMES_SHOWN = 10


def same_people(members: Iterable[Member]) -> list[list[Member]]:
    """Returns each group of several members who have the same name and address."""
    groups = defaultdict[tuple[str, str], list[Member]](list)
    for member in members:
        groups[person_of(member)].append(member)
    return [group for group in groups.values() if len(group) > 1]


def as_owners(members: Sequence[Member], chosen: Container[str]) -> list[Member]:
    """Merges each chosen group into one member, who gets the sum of its shares.

    `chosen` has the numbers of the first ones of these groups. Raises OfficeError.
    """
    owners = dict[int, Member]()
    groups = [group for group in same_people(members) if str(group[0].number) in chosen]
    first = {member.number: group[0].number for group in groups for member in group}
    for group in groups:
        proxies = {each.proxy and first.get(each.proxy.number, each.proxy.number) for each in group}
        if len(proxies) > 1:
            text = later(
                "The lines for {name} do not all have the same proxy. Enter the same proxy on each "
                "line."
            )
            raise OfficeError(say(text, name=visible(group[0].name)))
        language = next((each.language for each in group if each.language), "")
        share = sum(each.share for each in group)
        owners[group[0].number] = replace(group[0], share=share, language=language)

    left = (owners.get(m.number, m) for m in members if first.get(m.number, m.number) == m.number)
    return [
        replace(member, proxy=replace(proxy, number=first[proxy.number]))
        if (proxy := member.proxy) and proxy.number in first
        else member
        for member in left
    ]


def counted_twice(questions: Iterable[Definition], members: Iterable[Member]) -> str:
    """Returns a warning if a rule counts members, and some of them may be the same owner."""
    if not any(each.by_share and _counts_members(each) for each in questions):
        return ""
    names = [f"{visible(group[0].name)} ({len(group)})" for group in same_people(members)]
    if not names:
        return ""
    text = later(
        "One of the rules counts members, and some lines have the same name and address: {names}. "
        "Each line counts as a separate member. If they belong to one owner, upload the list again "
        "and combine the shares."
    )
    return say(text, names=listing([*names[:NAMES_SHOWN], *["…"] * (len(names) > NAMES_SHOWN)]))


def _counts_members(question: Definition) -> bool:
    rules = question.contest.rules
    needed = (majorities.majority(text).of_members for text in rules.majorities or ())
    quorums = [rules.min_turnout] if rules.min_turnout else rules.quorums or ()
    return any(needed) or any(majorities.quorum(text)[1] for text in quorums)
