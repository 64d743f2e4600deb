"""Says which children restart after an exit, and after what pause. `machine` applies these rules.

To add a strategy, write a function like `one_for_all` and add it to `STRATEGIES`.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Reversible
from itertools import takewhile
from typing import Any, Final

import msgspec

from otp.core.messages import Reason
from otp.core.tree import Backoff, WireChild
from otp.spec.replicas import POOL_BACKOFF
from otp.supervisor import events as e


class RestartPlan[T: Hashable](msgspec.Struct, frozen=True):
    """The children to stop, then the children to start, in this order, to restart one child."""

    stop: list[T]
    start: list[T]


def one_for_one[T: Hashable](siblings: Reversible[T], failed: T) -> RestartPlan[T]:
    """Restart only the failed child."""
    return RestartPlan(stop=[], start=[failed])


def one_for_all[T: Hashable](siblings: Reversible[T], failed: T) -> RestartPlan[T]:
    """Stop all others in reverse order, then start all children in order."""
    all_children = list(siblings)
    others = [child for child in reversed(all_children) if child != failed]
    return RestartPlan(stop=others, start=all_children)


def rest_for_one[T: Hashable](siblings: Reversible[T], failed: T) -> RestartPlan[T]:
    """Stop the children after the failed one in reverse order, then start it and them in order."""
    later = list(takewhile(lambda other: other != failed, reversed(siblings)))
    return RestartPlan(stop=later, start=[failed, *reversed(later)])


STRATEGIES: Final[dict[str, Callable[[Reversible[Any], Any], RestartPlan[Any]]]] = {
    "one_for_one": one_for_one,
    "one_for_all": one_for_all,
    "rest_for_one": rest_for_one,
    "simple_one_for_one": one_for_one,
}

# Whether a child with this `restart` type is restarted after an exit for this reason.
RESTARTS_AFTER: Final[dict[str, Callable[[Reason], bool]]] = {
    "permanent": lambda reason: True,
    "transient": lambda reason: reason.kind not in ("normal", "shutdown"),
    "temporary": lambda reason: False,
    "never": lambda reason: False,
}

RESUMING = Backoff(initial=1.0, max=30.0)
"""The delay between attempts to resume a child, after its new version did not start."""
RESUMING_SOON = Backoff(initial=1.0, max=10.0)
"""In a tree that waits out an outage, a failed update must not delay the recovery."""
RETRYING = Backoff(initial=0.5, max=10.0, stable_after=5.0)
"""The pauses of a program or a supervisor whose tree states neither a limit nor a `backoff`."""


def retry_backoff(child: e.ChildTree) -> Backoff:
    """The default pauses under `retries`. A worker's are short, since calls wait for it."""
    is_worker = isinstance(child, WireChild) and child.kind != "program"
    return POOL_BACKOFF if is_worker else RETRYING


def next_pause(backoff: Backoff, last: float | None) -> float:
    """The delay in seconds before the next restart. `last`: the delay before the previous one.

    The first restart (`last` is None) is immediate, the second waits `initial` seconds, each
    further one `factor` times as long as the one before it, at most `max` seconds.
    """
    if last is None:
        return 0.0
    longer = last * backoff.factor if last else float(backoff.initial)
    return min(longer, float(backoff.max))


def is_stable(backoff: Backoff, up_seconds: float) -> bool:
    """Whether the child ran long enough (`stable_after`) that the backoff is reset."""
    return up_seconds >= float(backoff.stable_after)
