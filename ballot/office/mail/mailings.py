"""Chooses the recipients of bulk emails, and queues the emails when they are due.

The history of the vote says who has sent what to how many. So the site first saves what an officer
wants to send, then tells the cluster, and writes the mails when the cluster has recorded it. That
can be after a second officer has agreed, or after this site was killed.

The cluster reports only the ids of mailings. So a text that needs two officers is saved after every
question has it as a request: else its author could have a harmless mail recorded under its id.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Literal

import msgspec
from msgspec.structs import replace

from ballot.election.messages import COMMAND_ID_BYTES
from ballot.office.actions import VoteState
from ballot.office.clock import HOUR_MS
from ballot.office.database import Mail, Mailing, Member, OfficeStore, StoredVote, hash_text
from ballot.office.mail.mail_texts import Template, language_for, new_mails
from ballot.report.stages import WITH_LINKS

MAILINGS_MAX = 20
"""The most mailings of one vote that wait for the cluster. An officer can repeat an older one."""

Kind = Literal["invitation", "reminder", "result"]


def receivers(
    kind: Kind, members: Sequence[Member], mails: Sequence[Mail], now: int
) -> list[Member]:
    """Returns the recipients of a mailing, without those who already have that email."""
    if kind == "invitation":
        # An invitation is outdated if its address was marked as wrong, which officers can undo.
        invited = {
            (mail.member, mail.address, mail.code)
            for mail in mails
            if mail.kind in ("invitation", "new link") and mail.state in ("waiting", "sent")
        }
        return [
            member
            for member in members
            if (member.number, member.link_email, hash_text(member.code)) not in invited
        ]
    done = {mail.member for mail in mails if mail.kind == kind and mail.at > now - HOUR_MS}
    return [member for member in members if member.number not in done]


def mailing_of(id: str, kind: Kind, template: Template, language: str = "") -> Mailing:
    """Returns the mailing that an officer requests from the page with this id.

    Another text is another command. So exactly that leaves which the cluster has recorded, and the
    second officer has read.
    """
    to = [language] if language else []
    content = msgspec.json.encode([id, kind, template.subject, template.text, *to])
    command_id = hashlib.sha256(content).digest()[:COMMAND_ID_BYTES].hex()
    return Mailing(command_id, kind, template.subject, template.text, language)


def readers(
    kind: Kind, vote: StoredVote, members: Sequence[Member], language: str
) -> Sequence[Member]:
    """Returns the members who get a mail in this language, or all of them."""
    if not language:
        return members
    link = kind in WITH_LINKS
    return [each for each in members if language_for(each, vote, link=link).code == language]


def begin(store: OfficeStore, key: str, mailing: Mailing) -> None:
    """Saves a mailing, whose mails are written when the cluster has recorded it."""
    with store.change():
        if (vote := store.vote(key)) is not None:
            kept = [each for each in vote.mailings if each.id != mailing.id]
            store.save(replace(vote, mailings=(*kept, mailing)[-MAILINGS_MAX:]))


def write_recorded(store: OfficeStore, key: str, view: VoteState, now: int) -> None:
    """Writes the mails of all mailings that the cluster has recorded meanwhile."""
    vote, recorded = store.vote(key), view.mailings
    for mailing in vote.mailings if vote is not None and recorded else ():
        if mailing.id in recorded:
            write(store, key, mailing, now)


def write(store: OfficeStore, key: str, mailing: Mailing, now: int) -> None:
    """Writes the mails of one mailing, in one transaction."""
    with store.change():  # so two officers do not send the same mails
        if (vote := store.vote(key)) is None:
            return
        members = readers(mailing.kind, vote, store.members(key), mailing.language)
        chosen = receivers(mailing.kind, members, store.mails(key), now)
        template = Template(mailing.subject, mailing.text)
        store.add_mails(new_mails(mailing.kind, vote, chosen, now, template))
        if mailing.kind == "invitation":
            store.add_mails(new_mails("proxy", vote, filter(lambda m: m.proxy, chosen), now))
        left = tuple(each for each in vote.mailings if each.id != mailing.id)
        store.save(replace(vote, mailings=left))
