"""Limits how many requests of a client retry while an election does not answer.

Requests pile up during an outage. If all of them kept retrying, they would take the CPU time that
the cluster needs to recover. So a few probe the election, and the others wait for the first answer.
"""

from __future__ import annotations

import asyncio

PROBES_MAX = 8
"""Requests of one client that keep retrying an unavailable election."""


class Outage:
    """The requests that wait for one election, or for one of its copies."""

    def __init__(self) -> None:
        self._probes = asyncio.Semaphore(PROBES_MAX)
        self._is_over = False

    async def wait(self, timeout: float) -> bool:
        """Waits for the end of the outage, the timeout, or a free place among the probes.

        Returns True in the last case. The caller must then call `leave` when it stops retrying.
        """
        try:
            async with asyncio.timeout(timeout):
                await self._probes.acquire()
        except TimeoutError:
            return False
        if self._is_over:
            self._probes.release()  # wakes the next request
        return not self._is_over

    def leave(self) -> None:
        """Passes the place of a probe to the request that has waited longest."""
        self._probes.release()

    def end(self) -> None:
        """Wakes all requests, even while the probes are pausing."""
        self._is_over = True
        for _ in range(PROBES_MAX):
            self._probes.release()
