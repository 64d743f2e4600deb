"""A site's background tasks: sending emails, polling turnout and status, and archiving votes."""

from __future__ import annotations

import asyncio
import os
import sys
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from math import inf
from pathlib import Path

from msgspec.structs import replace

from ballot.client import Elections
from ballot.election.messages import UNCHANGED
from ballot.election.paper_ballots import ON_PAPER
from ballot.election.state import FINISHED
from ballot.i18n.language import ENGLISH, Language
from ballot.office.actions import NOT_CLOSED, Missing, OfficerActions, VoteState
from ballot.office.clock import now_ms
from ballot.office.database import (
    FileLocked,
    MailKind,
    Member,
    OfficeError,
    OfficeStore,
    StoredVote,
)
from ballot.office.draft.reminders import hours_of, is_due
from ballot.office.loops import Loops, LoopStep
from ballot.office.mail.mail_texts import DECLARED_INVALID, new_mails, receipt_corrections
from ballot.office.mail.mailings import write_recorded
from ballot.office.mail.smtp import MailSender
from ballot.office.mail.to_officers import write_request_mails
from ballot.office.member_changes import settle, with_paper_ballot
from ballot.office.steps import Steps
from otp.core.system.file_systems import MissingFeature, lock_file

WATCH_SECONDS = 5.0
FORGET_SECONDS = 3600.0
RETRY_SECONDS = 30.0
REPLACEMENT_MAIL_INTERVAL_MS = 300_000
"""A member gets at most one email about a replaced ballot in this time."""

_TOLD_INVALID = {"invalid": ""}
"""A member's `ballots` after the email about an invalid ballot. Old files have empty ones."""


class VoteWatcher:
    """Polls the state of all votes, saves it in the store, and queues the resulting emails.

    `site` is the address of the own site, and `language` that of mails to officers.
    """

    def __init__(self, store: OfficeStore, site: str, language: Language = ENGLISH) -> None:
        self._store, self._site, self._language = store, site, language
        self._turns = defaultdict[str, asyncio.Lock](asyncio.Lock)
        """One look at a vote at a time, so that no older answer is saved over a newer one."""
        self._versions: dict[str, Sequence[int]] = {}
        self._polled_at: dict[str, float] = {}
        """When the last successful poll for a page began (monotonic)."""

    async def poll_all(self, elections: Elections, now: int) -> dict[str, str]:
        """Polls all votes once. Returns the error for each vote that failed, by key.

        `elections` has the token of the cluster.
        """
        locked: list[str] = []

        async def poll(key: str) -> str:
            async with self._turns[key]:
                return await self._poll(elections, key, now, locked)

        keys = [v.key for v in self._store.votes() if v.sealed and (not v.ended_at or v.mailings)]
        problems = await asyncio.gather(*map(poll, keys))
        return {key: text for key, text in zip(keys, problems, strict=True) if text}

    async def catch_up(
        self, elections: Elections, key: str, versions: Sequence[int] | None, since: float = inf
    ) -> None:
        """Polls a vote for a page, unless the store has these versions of its questions.

        A poll that began at the time `since` (monotonic) or later is enough, too.
        """

        def is_current() -> bool:
            has_versions = versions is not None and self._versions.get(key) == versions
            return has_versions or self._polled_at.get(key, -inf) > since

        if is_current():
            return
        async with self._turns[key]:
            began = time.monotonic()
            if is_current() or await self._poll(elections, key, now_ms(), []):
                return
            self._polled_at[key] = began
            if versions is not None:
                self._versions[key] = versions

    async def _poll(self, elections: Elections, key: str, now: int, locked: list[str]) -> str:
        """Polls one vote. Returns the error, or an empty text.

        A wait for a locked file blocks the whole site, so polls that share `locked` wait only once.
        """
        store, name = self._store, f"Vote {key}"
        try:
            if (vote := store.vote(key)) is None:
                return ""
            members = () if vote.ended_at else store.members(key)
            view = await OfficerActions(elections, vote).read_state(members)
            if locked:
                return locked[0]
            with store.change():
                if vote.ended_at:  # only a mail is left that an officer has asked for
                    write_recorded(store, key, view, now)
                elif (present := store.vote(key)) is not None:  # else somebody has deleted it
                    settle(store, present, view, members)
                    _save(store, key, view, now)
            write_request_mails(store, key, view, self._site, now, self._language)
            store.problems.pop(name, None)
        except Missing as error:  # without invitations, it is being sealed at this moment
            return str(error) if store.has_mail(key, "invitation") else ""
        except OfficeError as error:
            if isinstance(error, FileLocked):
                locked.append(str(error))
            return str(error)
        except Exception as error:  # whatever is wrong with it, the site looks at the others
            problem = f"{type(error).__name__}: {error}"
            store.problems[name] = f"the site cannot see who has voted: {problem}"
            return problem
        return ""


async def run_office(
    loops: Loops,
    store: OfficeStore,
    watcher: VoteWatcher,
    connect: Callable[[], Elections | None],
    sender: MailSender | None,
    interrupted: Steps | None = None,
) -> None:
    """Sends emails, polls the turnout and archives old votes, until it is cancelled.

    `connect` returns a new client with the token of the cluster, or None while no node runs on this
    machine. Without a `sender`, mails wait in the store. Each poll first finishes the officers'
    steps that were `interrupted`.
    """
    problems, forgotten_at = dict[str, str](), -inf
    lock_path = store.file.with_suffix(".lock")
    lock = os.open(lock_path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    async def watch(now: int) -> float:
        nonlocal problems
        if (client := connect()) is not None:
            async with client as elections:
                if interrupted is not None:
                    await interrupted.finish_all()
                found = await watcher.poll_all(elections, now)
            for key, text in found.items() - problems.items():
                _report(f"{key}: cannot see who has voted: {text}")
            problems = found
            loops.wake(steps[-1])  # there can be new mails
        return WATCH_SECONDS

    async def forget(now: int) -> float:
        nonlocal forgotten_at
        if now - forgotten_at >= 1000 * FORGET_SECONDS:
            store.forget(now)
            forgotten_at = now
        return FORGET_SECONDS

    work = (watch, forget, sender.step) if sender else (watch, forget)
    steps = [partial(_guarded, lock, lock_path, each) for each in work]
    try:
        await asyncio.gather(*map(loops.start, steps))
    finally:
        os.close(lock)
        if sender is not None:
            await sender.aclose()


async def _guarded(lock: int, lock_path: Path, step: LoopStep, now: int) -> float | None:
    """Runs a step unless another site owns the store, since each email would be sent twice.

    After a problem such as a full disk, the loop goes on later.
    """
    try:
        lock_file(lock, lock_path)
        return await step(now)
    except BlockingIOError:
        return WATCH_SECONDS
    except (MissingFeature, OfficeError) as error:
        _report(str(error))
    except Exception:  # an error in one kind of work must not stop the others
        traceback.print_exc()
    return RETRY_SECONDS


def _report(text: str) -> None:
    print(f"office: {text}", file=sys.stderr, flush=True)


def _save(store: OfficeStore, key: str, view: VoteState, now: int) -> None:
    """Saves what has changed. Members get a mail about their ballot, in the same transaction."""
    if (vote := store.vote(key)) is None:
        return
    open_until = [each.closes for each in view.questions.values() if each.status in NOT_CLOSED]
    has_ended = all(each.status in FINISHED for each in view.questions.values())
    closes = min(filter(None, open_until), default=vote.closes)
    opened = vote.whole.opens or now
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
    told: dict[MailKind, list[Member]] = {"receipt": [], "replaced": [], "on paper": []}
    for member in store.members(key):
        if member.code not in view.ballots:  # the code is newer than the view
            continue
        if view.is_declared_invalid(member.code):
            if member.ballots != _TOLD_INVALID:
                changed.append(
                    replace(member, ballots=_TOLD_INVALID, voted_at=member.voted_at or now)
                )
                store.add_mails(receipt_corrections(DECLARED_INVALID, after, [member], now))
            continue

        ballots = with_paper_ballot(member, view.ballots[member.code])
        new = _noticed(member, view, ballots, now, is_last=not open_until)
        if new != member:
            changed.append(new)
            if new.voted_at and not member.voted_at:
                votes_on_paper = ON_PAPER.hex() in new.ballots.values()
                told["on paper" if votes_on_paper else "receipt"].append(new)
            elif any(
                new.ballots.get(question, ballot) != ballot
                for question, ballot in member.ballots.items()
            ):
                told["replaced"].append(new)

    store.save_members(key, changed)
    for kind, members in told.items():
        store.add_mails(new_mails(kind, after, members, now))
    if store.has_mail(key, "invitation"):
        _notify_members(store, vote, after, now)
        if reminds:
            store.add_mails(new_mails("reminder", after, store.members(key), now))
    elif after.is_void and not vote.is_void:  # members with a printed link get receipts too
        voters = (member for member in store.members(key) if member.voted_at)
        store.add_mails(new_mails("void", after, voters, now))


def _notify_members(store: OfficeStore, before: StoredVote, after: StoredVote, now: int) -> None:
    """Queues emails if the vote is void, or if its closing time or candidates have changed.

    All members get them: only those who have chosen a candidate would be known by that.
    """
    kinds: list[MailKind] = []
    if after.is_void:
        kinds += [] if before.is_void else ["void"]
    elif not after.closed_at:
        known = before.closes or before.whole.closes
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
    """Returns the member with updated ballots, if the change calls for an email.

    Somebody who votes again and again gets one mail in a while: until then, `ballots` stays, unless
    voting is over.
    """
    seen = {question: ballot.hex() for question, ballot in ballots.items() if ballot}
    if _has_voted(view, ballots) != bool(member.voted_at):
        return replace(member, ballots=seen, voted_at=0 if member.voted_at else now, told_at=now)
    if seen == member.ballots or (
        now < member.told_at + REPLACEMENT_MAIL_INTERVAL_MS and not is_last
    ):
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
