"""The clock of an office. Times are milliseconds since 1970."""

from __future__ import annotations

import time

HOUR_MS = 3_600_000

DAY_MS = 86_400_000


def now_ms() -> int:
    """Returns the time in milliseconds since 1970."""
    return time.time_ns() // 1_000_000
