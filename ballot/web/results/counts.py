"""Counts elections on demand, and caches the results. Other processes count, and make the pages."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from math import inf

import msgspec
from litestar.exceptions import HTTPException

from ballot.election.state import Status
from ballot.i18n.language import current, language, say, use
from ballot.office.communities import other_key
from ballot.report.bars import Bars
from ballot.report.names import with_usual_answers
from ballot.report.opening_status import KEY_IS_LOCKED, lost_key_notice
from ballot.report.reason import headline_with_reason
from ballot.report.sentences import headline, result_status
from ballot.report.stages import AFTER_CLOSE, RELOADING, STAGES, stage_of
from ballot.web.audit.log_jobs import Audits, run_nearest
from ballot.web.audit.own_clock import RECHECK_SECONDS, seconds_early
from ballot.web.audit.signatures import SignedCount, Signer
from ballot.web.base import jobs
from ballot.web.base.api_types import Broken
from ballot.web.base.cluster_reader import ClusterReader, KnownElection, is_own
from ballot.web.base.fresh import page_timeout
from ballot.web.base.in_job import JobError
from ballot.web.base.jobs import CountError, SharedWork
from ballot.web.results.count_job import (
    Counted,
    PublicAnswer,
    ResultPages,
    count_log,
    public_bars,
    translated_pages,
)
from ballot.web.secret.key_file import KeyFileError
from ballot.web.secret.opener import Opener
from otp.replication.messages import RECOVERY_EPOCHS

SMALL_BYTES_MAX = 10_000
"""Of a result that this process may read: it needs less than a millisecond."""
KEPT_MAX = 100
"""Results in memory: the last ones that somebody asked for."""
KEPT_BYTES_MAX = 64 << 20
"""Of all results. The last one is always kept, also if it is larger."""
AT_ONCE_MAX = 2
"""Elections that are counted at the same time, so that one large election does not stop others."""
ANSWER_SECONDS_MAX = 20.0
"""How long a request waits for a count. The count continues, and the next request gets it."""
AHEAD_MAX = 20
"""Elections that are counted for one view of a list. Later views continue with others."""
AGAIN_SECONDS = 10.0
"""A result is not counted again before this time, also if the log has grown."""


class StillCounting(CountError):
    """The count takes longer than a request waits."""

    def __init__(self, status: Status, *, is_reloading: bool = False) -> None:
        if status == "certified":
            super().__init__(say(STAGES["loading"].public))
        elif is_reloading:
            super().__init__(say(RELOADING.public))
        else:
            super().__init__(say("The ballots are being counted; try again in a minute."))


class _KeptResult(msgspec.Struct, frozen=True):
    """A result. `ballots` and `status` are what the site had read when it began to count."""

    result: Counted
    at: float
    ballots: tuple[int, ...]
    status: Status
    signs_at: float = inf
    """When the site tries again to sign a result that came too early."""

    def size(self) -> int:
        return len(self.result.answer) + len(self.result.table) + self.result.pages.size()


class _Won(msgspec.Struct, frozen=True):
    """The cached winners for one set of ballots. None if they could not be counted.

    `headline` is for this `status` of the election, in the `language` of the site. A small
    `answer` of the API is here, for others. `is_restored`: the log may have lost ballots.
    """

    ballots: tuple[int, ...]
    winners: tuple[str, ...] | None
    status: Status = "absent"
    headline: str = ""
    is_tied: bool = False
    answer: bytes = b""
    eligible: int | None = None
    language: str = ""
    is_restored: bool = False


class Overview(msgspec.Struct, frozen=True):
    """The numbers of a result on the page of its whole vote. `eligible` people could vote."""

    ballots: int
    eligible: int | None
    bars: Bars | None


class Counts:
    """Counts elections when somebody asks for their results.

    It remembers the winners of all of them: lists show many elections, and must not wait.
    The reader keeps those of dormant elections on the disk.
    """

    def __init__(
        self, reader: ClusterReader, signer: Signer, code: str = "", opener: Opener | None = None
    ) -> None:
        """`code` is that of the language of the site. `opener` knows when envelopes were opened."""
        self._opener = opener
        self._reader, self._signer, self._language = reader, signer, language(code)
        self._pages = SharedWork[ResultPages](
            at_once=AT_ONCE_MAX, most=KEPT_MAX, bytes_max=KEPT_BYTES_MAX, size=ResultPages.size
        )
        self._counts = SharedWork[_KeptResult](
            at_once=AT_ONCE_MAX, most=KEPT_MAX, bytes_max=KEPT_BYTES_MAX, size=_KeptResult.size
        )
        self._audits = Audits(reader)
        self._won: dict[str, _Won] = {}
        self._ahead: asyncio.Task[None] | None = None

    async def result(self, known: KnownElection) -> Counted:
        """Returns the result of a closed election. Raises CountError."""
        kept = self._counts.result(_round(known))
        if kept is not None and known.broken is None and await self._is_current(known, kept):
            return kept.result
        try:
            async with asyncio.timeout(ANSWER_SECONDS_MAX):
                new = await asyncio.shield(self._start(known))
                if (new.status, new.ballots) != (known.stats.status, _ballots(known)):
                    new = await asyncio.shield(self._start(known))  # it began before a change
                return new.result
        except TimeoutError:
            if kept is not None:
                return kept.result  # such as that before an officer declared it final
            is_reloading = known.stage(is_counted=False) is RELOADING
            raise StillCounting(known.stats.status, is_reloading=is_reloading) from None

    async def pages(self, known: KnownElection, published: Counted) -> ResultPages:
        """Returns the pages of a result in the language of the reader.

        If that takes too long, they are in the language of the site, and the next reader gets them.
        """
        asked = current().asked
        if published.pages.language == asked:
            return published.pages
        made_of = published.digest, published.status, known.stats.closed_at, published.eligible
        wanted = asked, _round(known), made_of
        shown = known.present, published.answer, published.notes, known.stats.closed_at
        try:
            return await self._pages.get(
                wanted,
                lambda: jobs.run(translated_pages, *shown, published.eligible),
                ANSWER_SECONDS_MAX,
            )
        except CountError, JobError, TimeoutError:
            return published.pages

    def winners(self, known: KnownElection) -> tuple[str, ...] | None:
        """Returns who has won, or None if the present ballots are not counted yet."""
        if known.winners and known.key not in self._won:
            with suppress(msgspec.DecodeError):  # then it is counted again
                self._won[known.key] = msgspec.msgpack.decode(known.winners, type=_Won)
        won = self._won.get(known.key)
        is_current = won is not None and won.ballots == _ballots(known) and known.broken is None
        return won.winners if won and is_current else None

    def headline(self, known: KnownElection) -> str:
        """Returns who has won, and why, or an empty text if the ballots are not counted yet.

        In other languages than that of the site, only small results have their reason.
        """
        if (winners := self.winners(known)) is None:
            return ""
        won, status = self._won[known.key], known.stats.status
        if won.status == status and current().code == won.language:
            return won.headline
        shown, words = with_usual_answers(known.present), result_status(status)
        if not won.answer:
            return headline(shown, winners, words, is_tied=won.is_tied)
        result = msgspec.json.decode(won.answer, type=PublicAnswer).result
        return headline_with_reason(shown, result, words, won.eligible)

    async def overview(self, known: KnownElection) -> Overview | None:
        """Returns the numbers that go with `headline`, or None without one. Raises CountError.

        A small result is stored with its winners. A large one uses the cache of its own page.
        """
        if self.winners(known) is None:
            return None
        won = self._won[known.key]
        if won.answer:
            result = msgspec.json.decode(won.answer, type=PublicAnswer).result
            chart = public_bars(with_usual_answers(known.present), result)
            return Overview(result.ballots, won.eligible, chart)
        pages = await self.pages(known, await self.result(known))
        return Overview(pages.ballots, won.eligible, pages.bars)

    def warning(self, known: KnownElection) -> str:
        """Returns the warning beside the headline of a restored result, or an empty text.

        It comes from the count, so a list reads no history and starts no dormant election.
        """
        if (
            known.has_result
            and self.winners(known) is not None
            and self._won[known.key].is_restored
        ):
            return say("Restored after a loss of data: ballots may be missing.")
        return ""

    def is_counted(self, known: KnownElection) -> bool:
        """Returns whether there is a result with the present ballots. If not, it is counted now."""
        if not known.has_result:
            return False
        self.count_ahead([known])
        return self.winners(known) is not None

    async def broken(self, known: KnownElection, *, will_count: bool = True) -> Broken | None:
        """Returns the rule that the log of an election breaks, None if the site knows of none.

        A count audits the log anyway. So a process that `will_count` begins with that.
        """
        if known.has_result and will_count:
            self.count_ahead([known])
            return known.broken
        return await self._audits.broken(known)

    async def count_for_list(self, elections: Sequence[KnownElection]) -> None:
        """Counts ahead, and waits a moment for a few new results: their pages would have them."""
        self.count_ahead(elections)
        tried = {(key, won.ballots) for key, won in self._won.items()}
        new = sum((known.key, _ballots(known)) not in tried for known in elections)
        if self._ahead is not None and 0 < new <= AHEAD_MAX:
            with suppress(TimeoutError):
                async with page_timeout():
                    await asyncio.shield(self._ahead)

    def count_ahead(self, elections: Iterable[KnownElection]) -> None:
        """Counts closed elections without winners in the background, one after the other.

        It does nothing while it still counts for an earlier call.
        """
        missing = [known for known in elections if self.winners(known) is None]
        if missing and (self._ahead is None or self._ahead.done()):
            missing.sort(key=lambda known: known.key in self._won)  # those that failed come last
            self._ahead = asyncio.create_task(self._count_all(missing[:AHEAD_MAX]))

    async def _count_all(self, elections: Sequence[KnownElection]) -> None:
        for known in elections:
            ballots = _ballots(known)
            try:
                await asyncio.shield(self._start(known))
            except CountError:
                self._won[known.key] = _Won(ballots, None)

    def _start(self, known: KnownElection) -> asyncio.Task[_KeptResult]:
        """Returns the count that runs for this election, or starts one. Raises CountError."""
        return self._counts.start(_round(known), lambda: self._count(known))

    async def _is_current(self, known: KnownElection, kept: _KeptResult) -> bool:
        if kept.status != known.stats.status:
            return False  # the page speaks of a final result, and so does the signature
        if kept.ballots != _ballots(known) or time.monotonic() >= kept.signs_at:
            return False
        if time.monotonic() - kept.at < AGAIN_SECONDS:
            return True
        if self._is_own(known.node) and not self._is_own(kept.result.count.node):
            return False  # now it can be signed
        return await self._reader.head(known) in (None, kept.result.count.log)

    def _is_own(self, node: str) -> bool:
        return is_own(node, self._reader.community)

    def _has_new_key(self, known: KnownElection) -> bool:
        """Returns whether a secret vote has another key for this community, which was set up anew.

        `ballot verify` would take its signature for a forged one.
        """
        own = self._signer.community
        return bool(other_key(known.sealed, {own.name: own.public_key or ""}))

    def has_lost_key(self, known: KnownElection) -> bool:
        """Returns whether voting has begun, and nobody can open the envelopes."""
        opener = self._opener
        needs_key = known.stats.status in ("open", "opening")
        return needs_key and bool(opener and opener.has_lost_key(known))

    def closed(self, known: KnownElection) -> KnownElection:
        """Like the function `closed`, but its error also knows of a lost key."""
        if known.stats.status == "opening" and self.has_lost_key(known):
            raise NoResult(lost_key_notice())
        return closed(known)

    def _seconds_to_wait(self, known: KnownElection, counted: Counted) -> float:
        """Returns how long it is too early for the close, or for leaving out a community."""
        if early := seconds_early(counted.due):
            return min(early, RECHECK_SECONDS)
        if self._opener is not None:
            with suppress(KeyFileError):  # without the file, it has not seen the day begin
                return self._opener.seconds_to_wait(known.key, counted.opening, counted.due)
        return 0.0

    async def _count(self, known: KnownElection) -> _KeptResult:
        """Counts in a task of its own, and signs a count of the own copy. Raises CountError."""
        ballots, was, version = _ballots(known), known.stats.status, known.stats.version
        use(self._language)  # whoever has asked for this count
        counted = await run_nearest(self._reader, known, count_log)
        status = counted.status
        # Without the answer, a headline in another language would name the uncorrected winner.
        keeps_answer = bool(counted.correction) or len(counted.answer) <= SMALL_BYTES_MAX
        self._won[known.key] = _Won(
            ballots,
            counted.winners,
            status,
            counted.pages.headline,
            counted.is_tied,
            counted.answer if keeps_answer else b"",
            counted.eligible,
            self._language.code,
            is_restored=bool(counted.restores and counted.restores.events),
        )
        is_final = status == was == "certified" and version == known.stats.version
        if is_final and self._is_own(counted.count.node):
            known.winners = msgspec.msgpack.encode(self._won[known.key])
            self._reader.remember(known)
        signed = SignedCount(known.key, status, counted.count, counted.basis)
        # A site also signs that there was no restore, so that removing the note shows. For votes
        # of the first edition, only a single server does.
        is_due = known.sealed.edition or self._reader.installation.alone
        if counted.restores and (counted.restores.events or is_due):
            signed = msgspec.structs.replace(signed, restores=counted.restores)
        wait = self._seconds_to_wait(known, counted)
        if self._is_own(counted.count.node) and not (wait or self._has_new_key(known)):
            signed = self._signer.sign(signed)
        result = counted.with_count(signed)
        return _KeptResult(result, time.monotonic(), ballots, was, time.monotonic() + (wait or inf))


def _round(known: KnownElection) -> tuple[str, int]:
    """Returns what tells a vote from the void one that it repeats."""
    return known.key, known.stats.round


def _ballots(known: KnownElection) -> tuple[int, ...]:
    """Returns numbers that differ if an election can have other winners than before."""
    stats = known.stats
    return (
        stats.round,
        stats.casted_ballots,
        stats.validated_ballots,
        stats.invalidated_ballots,
        stats.tie_decisions,
        known.epoch // RECOVERY_EPOCHS,  # a recovered log can have as many ballots, but others
    )


class NoResult(HTTPException):
    """The election has no public result now."""

    status_code = 409


def closed(known: KnownElection) -> KnownElection:
    """Returns an election that has a public result. Raises NoResult for others."""
    if known.stats.status == "voided":
        raise NoResult(STAGES["void"].public)
    if known.is_locked and known.stats.status == "opening":
        raise NoResult(KEY_IS_LOCKED)
    if not known.closed:
        raise NoResult(
            stage_of("opening").public if known.stats.status == "opening" else AFTER_CLOSE
        )
    return known
