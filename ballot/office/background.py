"""The work of a site for its officers, beside their pages: it sends mails, sees who has voted, at
whatever site, and which votes have ended, and deletes old votes.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import sys
import traceback
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from ballot.client import Elections
from ballot.election.messages import UNCHANGED
from ballot.election.paper_ballots import ON_PAPER
from ballot.i18n.language import ENGLISH, Language
from ballot.office.actions import NOT_CLOSED, Missing, OfficerActions, VoteState
from ballot.office.clock import now_ms
from ballot.office.database import MailKind, Member, OfficeError, OfficeStore, StoredVote
from ballot.office.draft.reminders import hours_of, is_due
from ballot.office.mail.mail_texts import new_mails
from ballot.office.mail.mailings import write_recorded
from ballot.office.mail.smtp import MailServer, send_mails
from ballot.office.mail.to_officers import tell_officers
from ballot.office.member_changes import settle, with_paper_ballot

WATCH_SECONDS = 5.0
FORGET_SECONDS = 3600.0
RETRY_SECONDS = 30.0
TOLD_AGAIN_MS = 300_000
"""A member whose ballot is replaced again and again gets one mail in this time."""
FINAL = ("certified", "voided")


async def run_office(
    store: OfficeStore,
    folders: Callable[[], Sequence[str]],
    token: str,
    sites: Sequence[str],
    server: MailServer | None,
    language: Language = ENGLISH,
) -> None:
    """Sends mails, sees who has voted, and forgets old votes, until it is cancelled.

    - folders: returns the socket folders of the nodes on this machine, as the site knows them now
    - token: that of the cluster
    - sites: the addresses for links: of the own community, and of a second one, if any
    - server: without it, mails wait in the store
    - language: of mails to officers
    """
    problems = dict[str, str]()

    async def watch() -> None:
        nonlocal problems
        if nodes := folders():
            async with Elections(nodes, token=token) as elections:
                found = await watch_votes(store, elections, now_ms())
            for key, text in found.items():
                if problems.get(key) != text:
                    _report(f"{key}: cannot see who has voted: {text}")
            problems = found
        await asyncio.sleep(WATCH_SECONDS)

    async def forget() -> None:
        store.forget(now_ms())
        await asyncio.sleep(FORGET_SECONDS)

    lock = await _lock(store)
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_repeat(watch))
            tasks.create_task(_repeat(forget))
            tell = partial(tell_officers, store, folders, token, sites, language)
            tasks.create_task(_repeat(tell))
            if server is not None:
                tasks.create_task(_repeat(partial(send_mails, store, server, sites)))
    finally:
        os.close(lock)


async def _repeat(work: Callable[[], Awaitable[None]]) -> None:
    """Does the work again and again, also after a problem such as a full disk."""
    while True:
        try:
            await work()
        except OfficeError as error:
            _report(str(error))
            await asyncio.sleep(RETRY_SECONDS)
        except Exception:  # a fault of one kind of work must not stop the others
            traceback.print_exc()
            await asyncio.sleep(RETRY_SECONDS)


async def _lock(store: OfficeStore) -> int:
    """Waits until no other site has this store: else people would get each mail twice."""
    lock = os.open(store.file.with_suffix(".lock"), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return lock
        except BlockingIOError:
            await asyncio.sleep(WATCH_SECONDS)


def _report(text: str) -> None:
    print(f"office: {text}", file=sys.stderr, flush=True)


async def watch_votes(store: OfficeStore, elections: Elections, now: int) -> dict[str, str]:
    """Looks at all votes once. Returns why that was not possible, by key.

    `elections` has the token of the cluster.
    """
    problems = {}

    async def look(vote: StoredVote) -> None:
        name = f"Vote {vote.key}"
        try:
            if vote.ended_at:  # only a mail is left that an officer has asked for
                write_recorded(store, vote.key, await OfficerActions(elections, vote).look(), now)
                return
            members = store.members(vote.key)
            view = await OfficerActions(elections, vote).look(members)
            with store.change():
                if (present := store.vote(vote.key)) is not None:  # else somebody has deleted it
                    settle(store, present, view, members)
                    _save(store, vote.key, view, now)
            store.problems.pop(name, None)
        except Missing as error:
            if store.has_mail(vote.key, "invitation"):  # else it is being sealed at this moment
                problems[vote.key] = str(error)
        except OfficeError as error:
            problems[vote.key] = str(error)
        except Exception as error:  # whatever is wrong with it, the site looks at the others
            problems[vote.key] = f"{type(error).__name__}: {error}"
            store.problems[name] = f"the site cannot see who has voted: {problems[vote.key]}"

    found = [vote for vote in store.votes() if vote.sealed and (not vote.ended_at or vote.mailings)]
    await asyncio.gather(*map(look, found))
    return problems


def _save(store: OfficeStore, key: str, view: VoteState, now: int) -> None:
    """Saves what has changed. Members get a mail about their ballot, in the same transaction."""
    if (vote := store.vote(key)) is None:
        return
    open_until = [each.closes for each in view.questions.values() if each.status in NOT_CLOSED]
    has_ended = all(each.status in FINAL for each in view.questions.values())
    closes = min(filter(None, open_until), default=vote.closes)
    opened = next(iter(vote.sealed.values())).opens or now
    done_until = vote.reminded_until or (opened if view.status == "open" else 0)
    reminds = view.status == "open" and is_due(
        hours_of(vote.paper.reminders), closes, done_until, now
    )
    after = replace(
        vote,
        closes=closes,
        reminded_until=now if reminds else done_until,
        closed_at=vote.closed_at or (0 if open_until else now),
        ended_at=now if has_ended else 0,
        is_void=view.status == "voided",
        counts_slips=view.awaits_paper_ballots(now),
        guests=view.any_officers if vote.guests else (),
        candidates={
            question: each.candidates
            for question, each in view.questions.items()
            if each.candidates != UNCHANGED
        },
    )
    if after != vote:
        store.save(after)
    changed: list[Member] = []
    first: list[Member] = []
    again: list[Member] = []
    on_paper: list[Member] = []
    for member in store.members(key):
        if member.code not in view.ballots:  # the code is newer than the view
            continue
        ballots = with_paper_ballot(member, view.ballots[member.code])
        new = _noticed(member, view, ballots, now, is_last=has_ended)
        if new != member:
            changed.append(new)
            if new.voted_at and not member.voted_at:
                votes_on_paper = ON_PAPER.hex() in new.ballots.values()
                (on_paper if votes_on_paper else first).append(new)
            elif any(
                new.ballots.get(question, ballot) != ballot
                for question, ballot in member.ballots.items()
            ):
                again.append(new)
    store.save_members(key, changed)
    store.add_mails(new_mails("receipt", after, first, now))
    store.add_mails(new_mails("replaced", after, again, now))
    store.add_mails(new_mails("on paper", after, on_paper, now))
    if store.has_mail(key, "invitation"):
        _tell_members(store, vote, after, now)
        if reminds:
            store.add_mails(new_mails("reminder", after, store.members(key), now))


def _tell_members(store: OfficeStore, before: StoredVote, after: StoredVote, now: int) -> None:
    """Writes mails if the vote is void, or its closing time or candidates are not as members know.

    All members get them: only those who have chosen a candidate would be known by that.
    """
    kinds: list[MailKind] = []
    if after.is_void:
        kinds += [] if before.is_void else ["void"]
    elif not after.closed_at:
        known = before.closes or next(iter(before.sealed.values())).closes or 0
        kinds += ["new time"] if after.closes != known else []
        kinds += ["candidates"] if after.candidates != before.candidates else []
    for kind in kinds:
        mails = store.mails(after.key)
        waiting = {each.member for each in mails if each.kind == kind and each.state == "waiting"}
        members = [each for each in store.members(after.key) if each.number not in waiting]
        store.add_mails(new_mails(kind, after, members, now))


def _noticed(
    member: Member, view: VoteState, ballots: Mapping[str, bytes | None], now: int, *, is_last: bool
) -> Member:
    """Returns a member with the ballots that the site sees now, if there is a mail about them.

    Somebody who votes again and again gets one mail in a while: until then, `ballots` stays, unless
    this is the last look.
    """
    seen = {question: ballot.hex() for question, ballot in ballots.items() if ballot}
    if _has_voted(view, ballots) != bool(member.voted_at):
        return replace(member, ballots=seen, voted_at=0 if member.voted_at else now, told_at=now)
    if seen == member.ballots or (now < member.told_at + TOLD_AGAIN_MS and not is_last):
        return member
    return replace(member, ballots=seen, told_at=now)


def _has_voted(view: VoteState, ballots: Mapping[str, bytes | None]) -> bool:
    """Returns whether there is a ballot, and none is missing for a question that is still open.

    So a ballot for only some of the questions is noticed at the close.
    """
    return any(ballots.values()) and all(
        ballot or view.questions[question].status not in NOT_CLOSED
        for question, ballot in ballots.items()
    )
