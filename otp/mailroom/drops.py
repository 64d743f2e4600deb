"""Counts dropped messages, so that a flood of them gives only a few reports (pure)."""

from __future__ import annotations

import msgspec

from otp.core.protocol.frames import Dropped

CAUSES_MAX = 20
"""So many receivers and causes are told apart, since a program can make up countless addresses."""
PAUSE_SECONDS_MAX = 60.0
"""While drops go on, the pause between their reports doubles up to this time."""
_OTHERS = ("", "to further addresses")


class _Count(msgspec.Struct):
    unreported: int = 0
    due_at: float = 0.0
    pause: float = 1.0


class DropCounts:
    """The dropped messages of a mailroom, by receiver and cause."""

    def __init__(self) -> None:
        self._counts: dict[tuple[str, str], _Count] = {}

    def add(self, address: str, text: str) -> None:
        """Counts one message. See `Dropped` for the arguments."""
        cause = address, text
        if cause not in self._counts and len(self._counts) >= CAUSES_MAX:
            cause = _OTHERS
        self._counts.setdefault(cause, _Count()).unreported += 1

    def take_due(self, now: float) -> list[Dropped]:
        """Returns the reports that are due, and forgets the causes that have ended."""
        reports = []
        for cause, count in list(self._counts.items()):
            if now < count.due_at:
                continue
            if not count.unreported:
                del self._counts[cause]
                continue

            address, text = cause
            reports.append(Dropped(address, count.unreported, text, undeliverable=True))
            count.unreported = 0
            count.pause = min(2 * count.pause, PAUSE_SECONDS_MAX)
            count.due_at = now + count.pause
        return reports
