"""Compares the schedule of a vote with the clock of this site.

The writer chooses all times in the log, so the audit alone cannot see a close that came too early.
"""

from __future__ import annotations

import time

TOLERANCE_SECONDS = 60.0
"""How far the clock of a site may be behind that of the writer without delaying a result."""
RECHECK_SECONDS = 60.0
"""How often a site that waits looks again: someone may have corrected its clock, or the log."""


def seconds_early(due: int) -> float:
    """Returns how long it takes until this site agrees that a time in ms since 1970 has come."""
    return max(0.0, due / 1000 - TOLERANCE_SECONDS - time.time())
