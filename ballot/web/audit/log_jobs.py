"""Runs a job with the audited log of the nearest copy, and remembers what the audit has found."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from ballot.i18n.language import later, say
from ballot.report.names import visible
from ballot.web.audit.audited_log import (
    Audited,
    AuditedLog,
    BrokenLog,
    CopyError,
    LogCopy,
    state_of_log,
    with_log,
)
from ballot.web.base import jobs
from ballot.web.base.api_types import Broken
from ballot.web.base.cluster_reader import ClusterReader, KnownElection, is_own
from ballot.web.base.in_job import JobEnded, JobError, JobKind
from ballot.web.base.jobs import CountError, SharedWork

BROKEN_SECONDS = 600.0
"""How long the finding of an audit stands. After that, `ballot recover` can have mended the log."""
QUIET_SECONDS = 5.0
"""While a log has changed within this time, its vote is not stuck, and readers cause no audit."""
PAGE_SECONDS_MAX = 1.5
"""How long a page waits for an audit. It continues, and a later page shows its finding."""
AGAIN_SECONDS = 60.0
"""An audit that got no log is repeated about so often, while somebody asks."""
KEPT_MAX = 1_000


class LogIsBroken(CountError):
    """The audit has found an event that breaks a rule. Trying again does not help."""

    status_code = 409

    def __init__(self, broken: Broken) -> None:
        super().__init__(broken_text(broken))
        self.broken = broken


def broken_text(broken: Broken) -> str:
    """Says what the audit has found. A site cannot tell a lie from a bug, so it says neither."""
    rule = visible(f"{broken.event}: {broken.rule}")
    if not broken.writer:
        text = later("The log of this vote breaks a rule ({rule}). This site will not count it.")
        return say(text, rule=rule)
    return say(
        "The log of this vote breaks a rule ({rule}). It was written by node {node}. This site "
        "will not count it.",
        rule=rule,
        node=visible(broken.writer),
    )


async def run_nearest[*Arguments, T](
    reader: ClusterReader,
    known: KnownElection,
    job: Callable[[AuditedLog, *Arguments], T],
    *arguments: *Arguments,
    only_own: bool = False,
    kind: JobKind = "results",
) -> T:
    """Runs `job(log, *arguments)` with the nearest copy that has the whole log. Raises CountError.

    Whatever the site does in the name of its community needs the copy of this community. If that
    fails the audit, the site asks no other one: the writer could give each of them another log.
    """
    if known.broken is not None and time.monotonic() - known.audited_at < BROKEN_SECONDS:
        raise LogIsBroken(known.broken)
    text = "no copy held by this community is responding" if only_own else "no node is responding"
    version, is_silent = known.stats.version, True
    anything: tuple[Any, ...] = arguments  # for mypy, which cannot pass their types on
    for node in reader.nearest(known.record) if reader.folders else ():
        own = is_own(node, reader.community)
        if not own and (only_own or known.broken is not None):
            break
        copy = LogCopy(reader.community, known.key, node, reader.folders)
        try:
            answer: T = await jobs.run(with_log, copy, job, *anything, kind=kind)
        except BrokenLog as error:
            broken = error.broken
            if reader.installation.alone:  # there is nobody else to blame
                broken = replace(broken, writer="")
            elif known.record and known.record.epoch == error.epoch:  # it knows the writer better
                broken = replace(broken, writer=known.record.writer)
            if own:
                _note_audit(known, version, broken)
            raise LogIsBroken(broken) from None
        except JobError as error:
            text, is_silent = str(error), isinstance(error, CopyError)
            if not isinstance(error, CopyError | JobEnded):
                break
        else:
            if own:
                _note_audit(known, version, None)
            return answer
    if known.broken is not None:
        raise LogIsBroken(known.broken)
    if is_silent and reader.installation.alone:
        text = "the server cannot read them; try again in a minute"
    raise CountError(f"The ballots cannot be counted at the moment: {text}.")


def _note_audit(known: KnownElection, version: int, broken: Broken | None) -> None:
    if broken is not None and broken != known.broken:
        print(f"audit: {known.key}: {broken_text(broken)}", file=sys.stderr, flush=True)
    known.broken, known.audited_at, known.audited_version = broken, time.monotonic(), version


async def audited(reader: ClusterReader, known: KnownElection) -> Audited:
    """Returns the state of an election, if the own copy passes the audit. Raises CountError."""
    return await run_nearest(reader, known, state_of_log, only_own=True)


class Audits:
    """Audits each state of a log at most once, in another process.

    A site audits the log when it has work to do with it. But a vote can wait for two other
    communities, which have stopped after their audit. So each site audits for its readers, too.
    """

    def __init__(self, reader: ClusterReader) -> None:
        self._reader = reader
        self._done = SharedWork[bool](at_once=1, most=KEPT_MAX, bytes_max=KEPT_MAX, size=int)

    async def broken(self, known: KnownElection) -> Broken | None:
        """Returns the rule that the own copy of a log breaks, None if the site knows of none."""
        stats, now = known.stats, time.monotonic()
        state = known.key, stats.version, now // AGAIN_SECONDS
        is_readable = known.has_result or (
            bool(known.sealed.holders) and stats.status in ("sealed", "opening")
        )
        is_quiet = now - known.version_at >= QUIET_SECONDS
        is_new = known.audited_version < stats.version
        if is_readable and is_quiet and is_new:
            with suppress(CountError, TimeoutError):
                await self._done.get(state, lambda: self._audit(known), PAGE_SECONDS_MAX)
        return known.broken

    async def _audit(self, known: KnownElection) -> bool:
        with suppress(CountError):  # `known` gets the finding
            await audited(self._reader, known)
        return True
