"""The form "I have lost my link", at the site of those who run the vote.

The answer is the same for every address, and the site looks for the address only later. So nobody
learns from it who is a member. The link goes to the address in the list of members.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Collection

from msgspec.structs import replace

from ballot.i18n.language import ENGLISH, speaking
from ballot.office.clock import now_ms
from ballot.office.database import Mail, OfficeError, OfficeStore
from ballot.office.mail.mail_texts import new_mails, stage_of_vote
from ballot.office.members.member_list import ADDRESS_CHARS_MAX

WAIT_SECONDS = 2.0
"""How long requests are collected before the site looks for their addresses."""
REQUESTS_MAX = 1_000
"""The most requests within `WAIT_SECONDS`. The site ignores further ones."""
AGAIN_MS = 3_600_000
"""Each address gets a link at most once in this time."""
ANY_VOTE = ""
"""The key of a request from the front page, which names no vote."""
CLOSED_VOTES_MAX = 3
"""Such a request is for all votes that have not closed, and for this many of the latest others."""


class LinkRequests:
    """Requests of people who have lost their link: the key of the vote, and a mail address.

    `is_known` returns whether this site can send mails, and knows the members of a vote. `send`
    gets the requests, perhaps in another process, which looks for the addresses.
    """

    def __init__(
        self,
        is_known: Callable[[str], bool],
        send: Callable[[frozenset[tuple[str, str]]], None],
    ) -> None:
        self.are_possible, self.send = is_known, send
        self._asked = set[tuple[str, str]]()

    def add(self, key: str, address: str) -> None:
        """Queues a request.

        This takes equally long for every address, so timing reveals no member.
        """
        if not self._asked:
            asyncio.get_running_loop().call_later(WAIT_SECONDS, self._send)
        if len(self._asked) < REQUESTS_MAX:
            self._asked.add((key, address.strip().casefold()[:ADDRESS_CHARS_MAX]))

    def _send(self) -> None:
        asked, self._asked = frozenset(self._asked), set()
        with speaking(ENGLISH):  # for the log, and not that of the first member who has asked
            self.send(asked)


def link_requests(store: OfficeStore | None) -> LinkRequests:
    """Returns the queue of requests, which needs the officers' database of a site with mail."""

    def is_known(key: str) -> bool:
        return store is not None and (key == ANY_VOTE or store.vote(key) is not None)

    def send(asked: frozenset[tuple[str, str]]) -> None:
        assert store is not None, "only pages of known votes have the form"
        try:
            send_links(store, asked, now_ms())
        except OfficeError as error:
            print(f"office: {error}", file=sys.stderr, flush=True)

    return LinkRequests(is_known, send)


def send_links(store: OfficeStore, asked: Collection[tuple[str, str]], now: int) -> None:
    """Sends each requested link, if its address belongs to a member."""
    votes = [vote for vote in store.votes() if vote.sealed and "link" in stage_of_vote(vote).mails]
    closed = sorted((vote for vote in votes if vote.closed_at), key=lambda vote: -vote.closed_at)
    too_old = {vote.key for vote in closed[CLOSED_VOTES_MAX:]}
    for vote in votes:
        key = vote.key
        keys = (key,) if key in too_old else (key, ANY_VOTE)
        addresses = {address for each, address in asked if each in keys}
        members = store.members_at(key, addresses) if addresses else []
        if not members:
            continue
        recent = {
            mail.address.casefold()
            for mail in store.link_mails(key)
            if mail.state != "outdated" and (mail.state == "waiting" or mail.at > now - AGAIN_MS)
        }
        members = [each for each in members if each.link_email.casefold() not in recent]
        mails = dict[tuple[str, str], Mail]()
        for mail in new_mails("link", vote, members, now):
            to = mail.address.casefold(), mail.language
            first = mails.setdefault(to, mail)
            if first is not mail:  # such as that of a family
                also = (*first.also, mail.member)
                mails[to] = replace(first, also=also)
        store.add_mails(mails.values())
