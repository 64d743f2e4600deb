"""Computes the figures of a run from what was observed, and holds them to their targets."""

from __future__ import annotations

import bisect
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from tests.system.singletons.witness import Start

POD_OF_REQUEST = "authentication.kubernetes.io/pod-name"


class Figure(NamedTuple):
    """`samples` are all measurements. The worst one counts."""

    name: str
    samples: Sequence[float]
    target: float = math.inf

    @property
    def is_met(self) -> bool:
        return bool(self.samples) and max(self.samples) <= self.target

    def __str__(self) -> str:
        if not self.samples:
            return f"{self.name}: NOT MEASURED"
        text = f"{self.name}: {max(self.samples):.3g}"
        if len(self.samples) > 1:
            text += f" (worst of {len(self.samples)}; best {min(self.samples):.3g})"
        if self.target < math.inf:
            text += f", target <= {self.target:g}: {'met' if self.is_met else 'MISSED'}"
        return text


def pauses(starts: Iterable[Start], answers: Mapping[str, Sequence[float]]) -> list[float]:
    """Returns, for each new process, the time between the answers before and after its start.

    `answers` has the ascending times at which each label has answered.
    """
    found = []
    for start in starts:
        times = answers.get(start.label, ())
        if before := bisect.bisect(times, start.at):
            found.append((times[before] if before < len(times) else math.inf) - times[before - 1])
    return found


def request_rates(events: Iterable[Any], began: float, ended: float) -> dict[str, float]:
    """Returns the requests per second of each pod in an audit log, between two Unix times."""
    counts = Counter(
        event["user"]["extra"][POD_OF_REQUEST][0]
        for event in events
        if began <= datetime.fromisoformat(event["requestReceivedTimestamp"]).timestamp() < ended
    )
    return {pod: count / (ended - began) for pod, count in counts.items()}
