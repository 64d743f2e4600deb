"""The course of a run: how long its faults last, how exact its processes are, and how it ends."""

from __future__ import annotations

import random
from typing import NamedTuple

LASTING_SHARE = 0.35
"""The part of the seeds whose faults outlast the timeouts of the product."""
LASTING_PACE = 4.0
"""In those, clients and faults are at least so many times slower: see `Distance.pace`."""


class Course(NamedTuple):
    """The defaults are short faults in quick succession, which find races at the least cost."""

    lasting: bool = False
    """Faults are fewer, and last up to a minute. The record store also fails for single nodes."""
    exact: bool = False
    """As in `CopyServer`, copies set their own timer, use lanes, and hear of unreachable nodes."""
    silent: bool = False
    """After the faults, the copies must become equal without any request or move."""

    @classmethod
    def drawn(cls, seed: int, lasting: bool | None) -> Course:
        """Draws a course. With `lasting` as False, it is always `SHORT`."""
        rng = random.Random(f"course {seed}")  # of its own, so that it does not change the schedule
        is_drawn_lasting = rng.random() < LASTING_SHARE
        if lasting is False:
            return SHORT
        if lasting or is_drawn_lasting:
            return cls(lasting=True, exact=True, silent=rng.random() < 0.8)
        return cls(exact=rng.random() < 0.2, silent=rng.random() < 0.3)


SHORT = Course()
