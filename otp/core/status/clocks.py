"""The note about clocks that differ. Heartbeats show that, and so do the reports of members."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from otp.core.requests import Condition

CLOCKS_APART_MAX = 5.0
"""Clocks that differ by more seconds get a note. A heartbeat takes far less on its way."""


def clock_notes(seconds_ahead: Mapping[str, float]) -> Iterator[Condition]:
    """Yields a note for each of these nodes whose clock differs from this one's."""
    for node, seconds in sorted(seconds_ahead.items()):
        if abs(seconds) > CLOCKS_APART_MAX:
            how = f"about {abs(seconds):.0f} s {'ahead of' if seconds > 0 else 'behind'}"
            text = f"the clock on node {node} is {how} this node's, so jobs and timers may run at"
            yield Condition("clock", f"{text} the wrong time; synchronise the clocks, as with NTP")
