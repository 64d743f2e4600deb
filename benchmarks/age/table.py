"""The result of one operation, as rows with targets and as a line of the manual's table."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from benchmarks.report import Row, at_most, at_most_times, markdown

TARGET_CPU_RATIO: Final = 1.2
TARGET_OBJECTS: Final = 400
"""This is noise: an event loop drops its cancelled timers only now and then."""


class Aging(msgspec.Struct, frozen=True):
    """The result of one operation. The CPU times are for one repetition."""

    title: str
    times: int
    objects: int
    descriptors: int
    series: int
    young_ms: float
    old_ms: float

    def rows(self, *, has_full_caches: bool) -> list[Row]:
        title = f"age: {self.title}"
        objects = at_most(f"{title}: new objects", "", self.objects, TARGET_OBJECTS)
        cpu = f"{title}: CPU time in the last tenth; floor: the second"
        return [
            objects if has_full_caches else Row(objects.question, "", self.objects),
            at_most(f"{title}: new descriptors", "", self.descriptors, 0),
            at_most(f"{title}: new metric series", "", self.series, 0),
            at_most_times(cpu, "ms", self.old_ms, self.young_ms, TARGET_CPU_RATIO),
        ]


def age_table(results: Iterable[Aging]) -> str:
    growth = ("new objects", "new descriptors", "new series")
    cells = [("operation", "times", *growth, "CPU time, last : second tenth")]
    for one in results:
        counts = (f"{one.times:,}", f"{one.objects:,}", f"{one.descriptors}", f"{one.series}")
        cells.append((one.title, *counts, f"{one.old_ms / one.young_ms:.2f}"))
    return markdown(cells)
