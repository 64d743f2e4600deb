"""Tells pages whether the log of an election breaks a rule.

A site audits the log when it has work to do with it. But a vote can wait for two other communities,
which have stopped after their audit. So each site audits for its readers, too.
"""

from __future__ import annotations

import time
from contextlib import suppress

from ballot.web.audit.log_jobs import audited
from ballot.web.base.api_types import Broken
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.base.jobs import CountError, SharedWork

QUIET_SECONDS = 5.0
"""While a log has changed within this time, its vote is not stuck, and readers cause no audit."""
PAGE_SECONDS_MAX = 1.5
"""How long a page waits for an audit. It continues, and a later page shows its finding."""
AGAIN_SECONDS = 60.0
"""An audit that got no log is repeated about so often, while somebody asks."""
KEPT_MAX = 1_000


class Audits:
    """Audits each state of a log at most once, in another process."""

    def __init__(self, reader: ClusterReader) -> None:
        self._reader = reader
        self._done = SharedWork[bool](at_once=1, most=KEPT_MAX, bytes_max=KEPT_MAX, size=int)

    async def broken(self, known: KnownElection) -> Broken | None:
        """Returns the rule that the own copy of a log breaks, None if the site knows of none."""
        figures, now = known.figures, time.monotonic()
        state = known.key, figures.version, now // AGAIN_SECONDS
        is_readable = known.has_result or (
            bool(known.sealed.holders) and figures.status in ("sealed", "opening")
        )
        is_quiet = now - known.version_at >= QUIET_SECONDS
        is_new = known.audited_version < figures.version
        if is_readable and is_quiet and is_new:
            with suppress(CountError, TimeoutError):
                await self._done.get(state, lambda: self._audit(known), PAGE_SECONDS_MAX)
        return known.broken

    async def _audit(self, known: KnownElection) -> bool:
        with suppress(CountError):  # `known` gets the finding
            await audited(self._reader, known)
        return True
