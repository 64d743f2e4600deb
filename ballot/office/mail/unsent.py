"""Tells officers which invitations are still unsent, and whether they will be sent in time.

`OfficeStore.unsent_invitations` decides who these members are. Pages and minutes take their number
from here, so that they all say the same.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from ballot.i18n.language import later, say
from ballot.office.clock import HOUR_MS
from ballot.office.database import (
    URGENCY,
    MailKind,
    MailState,
    Member,
    OfficeStore,
    StoredVote,
    UnsentInvitations,
    without_address,
)
from ballot.office.mail.rate_limit import Pace, seconds_for
from ballot.office.mail.smtp import LOW_PRIORITY_EVERY, MailServer

STATES: dict[MailState, str] = {
    "waiting": later("waiting"),
    "sent": later("sent"),
    "refused": later("refused"),
    "outdated": later("outdated"),
}


class UnsentNotice(msgspec.Struct, frozen=True):
    """The sentences about unsent invitations. A sentence that concerns nobody is empty.

    `states` says how many are waiting, refused and outdated. `is_late`: some of those that wait
    will still wait at the close. `no_address` is about the others who have no link.
    """

    count: str = ""
    states: str = ""
    printed: str = ""
    are_waiting: bool = False
    is_late: bool = False
    no_address: str = ""

    @property
    def without_link(self) -> str:
        """Both sentences about members without a link. Either alone could be read as the total."""
        return f"{self.count} {self.no_address}".strip()


def notice_of(
    unsent: UnsentInvitations, no_address: Iterable[Member], *, is_late: bool = False
) -> UnsentNotice:
    """Returns the sentences about these members."""
    states = Counter(unsent.states.values())
    return msgspec.structs.replace(
        _numbers(len(unsent.without_link), len(unsent.printed), unsent.count_others(no_address)),
        states=", ".join(
            say("{text}: {more}", text=say(text), more=states[state])
            for state, text in STATES.items()
            if states[state]
        ),
        are_waiting=bool(states["waiting"]),
        is_late=is_late,
    )


def _numbers(without_link: int, printed: int, no_address: int) -> UnsentNotice:
    count = later("Members without a link because their invitation has not been sent: {n}.")
    others = later(
        "Members whose invitation has not been sent, but whose link an officer has printed or "
        "downloaded: {n}."
    )
    unreachable = later(
        "Members who, as far as this site knows, have no link because their email address is "
        "missing or marked as wrong: {n}."
    )
    return UnsentNotice(
        no_address=say(unreachable, n=no_address) if no_address else "",
        count=say(count, n=without_link) if without_link else "",
        printed=say(others, n=printed) if printed else "",
    )


def for_minutes(store: OfficeStore, vote: StoredVote) -> list[str]:
    """Returns the sentences for the minutes, also after the members have been deleted."""
    if vote.archived_at:
        notice = _numbers(*(vote.unsent or (0, 0)), vote.no_address or 0)
    else:
        members = store.members(vote.key)
        notice = notice_of(store.unsent_invitations(vote.key, members), without_address(members))
    return [text for text in (notice.without_link, notice.printed) if text]


def out_of_reach(store: OfficeStore, key: str, members: Sequence[Member]) -> list[Member]:
    """Returns the members who need a letter: they have no address, or only a wrong one.

    An address is also wrong if the mail server has refused it, and has accepted no link since.
    """
    refused = {(mail.member, mail.address) for mail in store.refused_mails(key)}
    unsent = store.unsent_invitations(key, members) if refused else UnsentInvitations()
    lacking = unsent.without_link | unsent.printed
    return [
        each
        for each in members
        if each.code
        if not each.has_link_address
        or (each.number in lacking and (each.number, each.link_email) in refused)
    ]


def overdue_invitations(
    store: OfficeStore, key: str, members: Iterable[Member], *, has_opened: bool
) -> UnsentInvitations:
    """Returns the unsent invitations about which pages warn.

    Until officers have invited anybody or voting has opened, inviting is simply their next step.
    """
    if not has_opened and not store.has_mail(key, "invitation"):
        return UnsentInvitations()
    return store.unsent_invitations(key, members)


def unsent_notice(
    store: OfficeStore,
    server: MailServer | None,
    key: str,
    members: Iterable[Member],
    ms_left: int,
    now: int,
    no_address: Iterable[Member] = (),
    *,
    has_opened: bool = True,
) -> UnsentNotice:
    """Returns the notice for a vote that closes in `ms_left`.

    0 means that no close is scheduled.
    """
    unsent = overdue_invitations(store, key, members, has_opened=has_opened)
    is_late = False
    if server and ms_left and unsent.last_waiting:
        ahead = store.waiting_before(URGENCY["invitation"], unsent.last_waiting)
        is_late = _takes_longer(store, server, ahead, 0, ms_left, now)
    return notice_of(unsent, no_address, is_late=is_late)


def would_be_late(
    store: OfficeStore, server: MailServer | None, kind: MailKind, more: int, ms_left: int, now: int
) -> bool:
    """Returns whether any of `more` additional emails would still be unsent at the close."""
    if not (server and ms_left and more):
        return False
    return _takes_longer(store, server, store.waiting_before(URGENCY[kind]), more, ms_left, now)


def _takes_longer(
    store: OfficeStore, server: MailServer, ahead: int, more: int, ms: int, now: int
) -> bool:
    """Returns whether the first mails of the queue, and `more` after them, need more time."""
    first = ahead + more
    everything = store.waiting() + more
    first = min(
        first + first // LOW_PRIORITY_EVERY, everything
    )  # less urgent ones have their turns
    even_ms = first * Pace(server.per_hour).gap_ms
    # The last hour changes the end by an hour at most, and following each mail takes a while.
    if abs(even_ms - ms) > HOUR_MS:
        return even_ms > ms
    tries = store.tries()
    if 1000 * seconds_for(everything, server.per_hour, tries, now) <= ms:
        return False
    return even_ms > ms or 1000 * seconds_for(first, server.per_hour, tries, now) > ms
