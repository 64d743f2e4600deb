"""Decides when the next kill may come, so that no supervisor gives up or pauses. Pure.

It counts restarts from the reports, as the supervisors do. A kill may cost more than one restart,
in any supervisor: a web server crashes when it loses its database. So the first kill of a child
waits until every child could restart once. Later ones wait for as many restarts as it has cost.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Mapping

import msgspec

from otp.bench.plan import Plan, parent_of, short
from otp.core.protocol.paths import is_in_any
from otp.core.reports import ChildExited, ChildStarted, ChildStartFailed, Report
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.restart_rules import STRATEGIES, retry_backoff

MARGIN_SECONDS = 0.05
"""Added to each wait, since a supervisor reads another clock, at a slightly different moment."""
SIMULATED_KILLS_MAX = 500
"""`forecast` extrapolates from so many kills."""


class Turn(msgspec.Struct, frozen=True):
    """The child to kill next, not before the time `at`. `why` names the setting that demands it."""

    path: str
    at: float
    why: str


class Forecast(msgspec.Struct, frozen=True):
    """The duration of a benchmark whose children recover at once, and the share of waiting."""

    seconds: float
    waiting: float
    reasons: tuple[str, ...]


class Pace:
    """Tracks restart budgets, to schedule kills without exhausting them.

    Each supervisor has a budget, or with `give_up` each child.
    """

    def __init__(self, plan: Plan) -> None:
        self._places = plan.places
        self._restarts: dict[str, deque[float]] = {}
        self._limits: dict[str, WireSupervisor] = {}
        self._stopping: set[str] = set()  # siblings, whose exits are part of another restart
        self._has_crashed: set[str] = set()
        self._started_at: dict[str, float] = {}
        self._costs: dict[str, Counter[str]] = defaultdict(Counter)
        self._victim, self._cost = "", Counter[str]()

    def killed(self, path: str) -> None:
        """The restarts from now on are the cost of killing this child."""
        self._victim, self._cost = path, Counter()

    def add(self, report: Report) -> bool:
        """Takes the next report. Returns whether it counts as a restart for `max_restarts`."""
        path = report.path
        if path not in self._places:
            return False
        if not isinstance(report, ChildStarted | ChildExited | ChildStartFailed):
            return False
        is_sibling = path in self._stopping
        self._stopping.discard(path)
        if isinstance(report, ChildStarted):
            self._started_at[path] = report.at
            return False
        if isinstance(report, ChildExited) and (is_sibling or not report.restart):
            return False
        parent = self._places[path].parent
        budget = path if parent.give_up else f"{parent_of(path)}/"
        self._limits[budget] = parent
        self._restarts.setdefault(budget, deque(maxlen=parent.max_restarts)).append(report.at)
        self._has_crashed.add(path)
        self._stopping.update(self.siblings(path))
        self._cost[budget] += 1
        self._costs[self._victim] |= self._cost
        return True

    def siblings(self, path: str) -> list[str]:
        """Returns the children that the strategy stops and starts with this one."""
        place = self._places[path]
        ids = [child.id for child in place.parent.children]
        stopped = STRATEGIES[place.parent.strategy](ids, place.spec.id).stop
        return [f"{parent_of(path)}/{id}" for id in stopped]

    def next_turn(self, remaining: dict[str, int], now: float) -> Turn:
        """Chooses the child that can be killed first; of several, the one with most kills left."""
        room = max(map(self._room_for_all, self._restarts), default=(0.0, ""))
        turns = []
        for path in sorted(remaining, key=lambda path: -remaining[path]):
            cost = self._costs.get(path)
            waits = [self._room(*one) for one in cost.items()] if cost else [room]
            turns.append(Turn(path, *max(*waits, self._stable(path))))
            if turns[-1].at <= now:
                break
        return min(turns, key=lambda turn: turn.at)

    def _room_for_all(self, budget: str) -> tuple[float, str]:
        limit = self._limits[budget]
        return self._room(budget, 1 if limit.give_up else len(limit.children))

    def _room(self, budget: str, restarts: int) -> tuple[float, str]:
        """Returns from when a budget allows so many more restarts, or all that it has, and why."""
        limit, times = self._limits[budget], self._restarts[budget]
        staying = max(0, limit.max_restarts - restarts)
        if len(times) <= staying:
            return 0.0, ""
        why = f"max_restarts of {short(parent_of(budget))}"
        why += f" ({limit.max_restarts} in {limit.max_seconds:g} s)"
        return times[-staying - 1] + limit.max_seconds + MARGIN_SECONDS, why

    def _stable(self, path: str) -> tuple[float, str]:
        """Returns from when a child restarts without a pause, and why."""
        place = self._places[path]
        assert isinstance(place.spec, WireChild), "only processes are killed"
        backoff = place.spec.backoff or place.parent.backoff
        if backoff is None and place.parent.retries and not place.spec.essential:
            backoff = retry_backoff(place.spec)
        if backoff is None or path not in self._has_crashed:
            return 0.0, ""
        seconds = float(backoff.stable_after)
        why = f"backoff of {short(path)} (stable_after {seconds:g} s)"
        return self._started_at.get(path, 0.0) + seconds + MARGIN_SECONDS, why


def forecast(
    plan: Plan, kills: int, settle: float, observe: Mapping[str, float] | None = None
) -> Forecast:
    """Simulates a benchmark that watches the tree for `settle` seconds after each kill.

    `observe` has the time for which it does so after the last kill of each child.
    """
    extra = {path: max(0.0, seconds - settle) for path, seconds in (observe or {}).items()}
    pace, remaining = Pace(plan), dict.fromkeys(plan.targets, kills)
    total = kills * len(plan.targets)
    simulated = min(total, SIMULATED_KILLS_MAX)
    now, waiting, reasons = 0.0, 0.0, {}
    for _ in range(simulated):
        turn = pace.next_turn(remaining, now)
        if turn.at > now:
            waiting, now, reasons[turn.why] = waiting + turn.at - now, turn.at, True
        pace.killed(turn.path)
        pace.add(ChildExited(turn.path, now, restart=True))
        group = turn.path, *pace.siblings(turn.path)
        for path in plan.places:
            if is_in_any(path, group):
                pace.add(ChildStarted(path, now))
        now += settle
        remaining[turn.path] -= 1
        if not remaining[turn.path]:
            del remaining[turn.path]
            if simulated == total:  # else the extrapolation would multiply it
                now += extra.pop(turn.path, 0.0)
    seconds = now * total / simulated + sum(extra.values())
    return Forecast(seconds, waiting * total / simulated, tuple(reasons))
