"""Fetches the counts of the other communities, and compares them with this site's count.

Another site may be broken, or lie. So its answer has limits, another process reads its result, and
pages show no text from it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from functools import cached_property
from hashlib import sha256

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from ballot.cluster.site_answer import ANSWER_SECONDS_MAX, fetch
from ballot.election.messages import Definition
from ballot.i18n.language import current, later, say, say_count
from ballot.i18n.local_time import time_of_day
from ballot.i18n.numbers import listing
from ballot.installation import CallAddress, Installation
from ballot.report.result_page import SiteCount
from ballot.timeouts import scaled
from ballot.web.audit.log_jobs import LogIsBroken
from ballot.web.audit.signatures import SignedCount, signatures_fit
from ballot.web.base import jobs
from ballot.web.base.api_types import Count
from ballot.web.base.in_job import JobError
from ballot.web.base.jobs import CountError, SharedWork
from ballot.web.results.count_job import Counted, compare_results

KEPT_MAX = 300
KEPT_BYTES_MAX = 1 << 20
KEPT_SECONDS = 10.0
"""How long an answer is used again, also a missing one, unless the election changes."""
COMPARE_SECONDS_MAX = scaled(30.0)
"""How long another process may look for the difference."""
PAGE_SECONDS_MAX = 3.0
"""How long a page waits for it. A later one shows it."""
HASH_CHARS = 8
NO_ANSWER = later("did not answer")
NOT_YET = later("is still counting")
COUNTING_SECONDS = 120.0
"""So long after the own count, a site that does not answer is probably still counting."""
NOT_A_RESULT = later("sent an answer that is not a result")
OTHER_KEY = later("sent the count of another election or community")
TOO_LARGE = later("a different result that is too large to compare")
OTHER_RESULT = later("a different result")
OTHER_HASH = later("the same result with a different hash")
OTHER_LOG = later("the same result, but from a different log")
BROKEN = later("found that its log breaks a rule")
WRONG_SIGNATURE = later("its signature is invalid")


class OtherCount(SignedCount, frozen=True, dict=True):
    """The count of another community. `digest` is that of its result as JSON, if it was read."""

    digest: str | None = None

    @cached_property
    def has_wrong_signature(self) -> bool:
        """Whether it has an invalid signature. Verifying is slow, and many pages show one count."""
        return self.count.signature is not UNSET and not signatures_fit(self)


class _KeptCount(msgspec.Struct, frozen=True):
    answer: OtherCount | str
    version: int
    at: float


class OtherSites:
    """The sites of all communities by name, with their `addresses` for links."""

    def __init__(
        self, community: str, sites: Mapping[str, str], installation: Installation
    ) -> None:
        self._community = community
        self.addresses, self._calls = dict(sites), installation.calls(sites)
        self._kept: dict[tuple[str, str], _KeptCount] = {}
        self._asking: dict[tuple[str, str, int], asyncio.Task[OtherCount | str]] = {}
        self._differences = SharedWork[str](
            at_once=1, most=KEPT_MAX, bytes_max=KEPT_BYTES_MAX, size=len
        )

    async def ask(
        self, key: str, version: int, *, again: bool = False
    ) -> dict[str, OtherCount | str]:
        """Returns the count of each other community, or why there is none.

        No answer is from before this site knew this `version` of the election. It never waits twice
        for a site that does not answer, unless it asks `again`: the next request gets what has
        arrived meanwhile.
        """
        others = [name for name in sorted(self.addresses) if name != self._community]
        if all(self._is_cached(name, key, version) for name in others):  # saves a task for each
            return {name: self._kept[name, key].answer for name in others}
        answers = await asyncio.gather(*(self._ask(name, key, version, again) for name in others))
        return dict(zip(others, answers, strict=True))

    def _is_cached(self, name: str, key: str, version: int) -> bool:
        kept = self._kept.get((name, key))
        if kept is None:
            return False
        return kept.version == version and time.monotonic() - kept.at <= KEPT_SECONDS

    async def _ask(self, name: str, key: str, version: int, again: bool) -> OtherCount | str:
        kept, wanted = self._kept.get((name, key)), (name, key, version)
        if kept and self._is_cached(name, key, version):
            return kept.answer
        asking = self._asking.get(wanted)
        if asking is None:
            asking = self._asking[wanted] = asyncio.create_task(self._read(*wanted))
            asking.add_done_callback(lambda _: self._asking.pop(wanted))
        if kept is not None and kept.answer == NO_ANSWER and not again:
            return NO_ANSWER
        return await asyncio.shield(asking)

    async def _read(self, name: str, key: str, version: int) -> OtherCount | str:
        answer = await _count(self._calls[name], key)
        if isinstance(answer, OtherCount) and (answer.key, answer.count.community) != (key, name):
            answer = OTHER_KEY
        self._kept.pop((name, key), None)
        self._kept[name, key] = _KeptCount(answer, version, time.monotonic())
        if len(self._kept) > KEPT_MAX:
            del self._kept[next(iter(self._kept))]
        return answer

    async def marks(
        self, definition: Definition, own: Counted, answers: Mapping[str, OtherCount | str]
    ) -> tuple[SiteCount, ...]:
        """Returns a mark for each community, in the order of their names."""
        marks = await asyncio.gather(
            *(self._mark(definition, own, name, answer) for name, answer in answers.items())
        )
        counts = {own.count.community: own.count}
        counts |= {name: each.count for name, each in answers.items() if not isinstance(each, str)}
        unsigned = {name for name, each in counts.items() if each.signature is UNSET}
        if len(unsigned) == len(counts):  # nobody signs here
            unsigned = set()
        found = [
            replace(_with_own_key(mark, counts), unsigned=mark.name in unsigned)
            for mark in (_mark(own.count, definition), *marks)
        ]
        return tuple(sorted(found, key=lambda mark: mark.name))

    async def _mark(
        self, definition: Definition, own: Counted, name: str, answer: OtherCount | str
    ) -> SiteCount:
        if answer == BROKEN:
            return SiteCount(name, differs=say(BROKEN))
        if isinstance(answer, str):
            is_new = time.time() - own.count.at < COUNTING_SECONDS
            why = NOT_YET if is_new and answer == NO_ANSWER else answer
            return SiteCount(name, missing=say(why))
        differs = await self._difference(definition, own, name, answer)
        if differs == NOT_A_RESULT:
            return SiteCount(name, missing=say(differs))
        if answer.has_wrong_signature:
            differs = differs or say(WRONG_SIGNATURE)
        return _mark(answer.count, definition, name, differs)

    async def _difference(
        self, definition: Definition, own: Counted, name: str, other: OtherCount
    ) -> str:
        """Says in a few words what the other count has, if it is not the same."""
        if own.count.hash == other.count.hash and _is_other_log(own, other):
            return say(OTHER_LOG)
        if own.count.hash == other.count.hash and other.digest in (None, own.digest):
            return ""
        if own.count.position != other.count.position:
            return say_count(
                other.count.position,
                "it counted {n} log entry",
                "it counted {n} log entries",
            )
        if other.digest is None:
            return say(TOO_LARGE)
        wanted = own.digest, name, other.count.hash, other.digest, current().code
        try:
            return await self._differences.get(
                wanted, lambda: self._compare(definition, own, name, other), PAGE_SECONDS_MAX
            )
        except OSError, TimeoutError, ValueError, CountError:
            return say(OTHER_RESULT)

    async def _compare(
        self, definition: Definition, own: Counted, name: str, other: OtherCount
    ) -> str:
        """Reads the result of another site, and compares it in another process."""
        async with asyncio.timeout(COMPARE_SECONDS_MAX):
            _, body, _ = await fetch(self._calls[name], _path(other.key))
            try:
                found = await jobs.run(compare_results, definition, own.answer, body)
            except JobError:
                return NOT_A_RESULT
        same_hash = own.count.hash == other.count.hash
        return found or ("" if same_hash else say(OTHER_HASH))


def _is_other_log(own: Counted, other: OtherCount) -> bool:
    """Returns whether two counts have other ballots, voters or changes. `lot` covers the log.

    A count without `basis` does not say it.
    """
    if own.basis is UNSET or other.basis is UNSET:
        return False
    return replace(own.basis, signature=UNSET) != replace(other.basis, signature=UNSET)


def _with_own_key(mark: SiteCount, counts: Mapping[str, Count]) -> SiteCount:
    """Says if another community signs with the same key: then one could have counted for both."""
    own = counts.get(mark.name)
    if own is None or mark.differs or not own.public_key:
        return mark
    same = [name for name, each in sorted(counts.items()) if each.public_key == own.public_key]
    if len(same) < 2:
        return mark
    return replace(mark, differs=say("{names} sign with the same key", names=listing(same)))


def _mark(counted: Count, definition: Definition, name: str = "", differs: str = "") -> SiteCount:
    at = time_of_day(counted.at * 1000, definition.time_zone or "UTC")  # the page names it
    return SiteCount(name or counted.community, at, counted.hash[:HASH_CHARS], differs)


def _path(key: str) -> str:
    return f"/api/elections/{key}/results"


async def _count(site: CallAddress, key: str) -> OtherCount | str:
    """Reads the count of another site. Returns a text if it has none."""
    try:
        async with asyncio.timeout(ANSWER_SECONDS_MAX):
            status, body, is_whole = await fetch(site, _path(key))
    except OSError, TimeoutError, ValueError:
        return NO_ANSWER
    if status != 200:
        return BROKEN if status == LogIsBroken.status_code and b'"broken"' in body else NOT_YET
    # The result comes last. Here nobody decodes it, since it can be large, or made to do harm.
    head, _, result = body.partition(b'"result":')
    try:
        count = msgspec.json.decode(head.rstrip(b", \r\n") + b"}", type=SignedCount)
    except msgspec.DecodeError, RecursionError, ValueError:
        return NOT_A_RESULT
    digest = sha256(result.strip()[:-1]).hexdigest() if is_whole else None
    return OtherCount(count.key, count.status, count.count, count.basis, count.restores, digest)
