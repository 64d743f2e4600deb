"""Pauses between restarts, as numbers.

The restart log against OTP's own formulation of it, which keeps and filters a whole list.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core.reason import Reason, ReasonKind
from otp.core.tree import Backoff
from otp.supervisor.children import RestartLog
from otp.supervisor.restart_rules import (
    RESTARTS_AFTER,
    STRATEGIES,
    RestartPlan,
    is_stable,
    next_pause,
    one_for_all,
    one_for_one,
    rest_for_one,
)

BACKOFF = Backoff(initial=0.5, factor=3.0, max=10.0, jitter=0.2, stable_after=60.0)


def test_the_first_restart_is_at_once_and_each_further_one_waits_longer() -> None:
    pauses: list[float | None] = [None]
    for _ in range(6):
        pauses.append(next_pause(BACKOFF, pauses[-1]))
    assert pauses == [None, 0.0, 0.5, 1.5, 4.5, 10.0, 10.0]


@pytest.mark.parametrize(("up", "stable"), [(0.0, False), (59.9, False), (60.0, True)])
def test_who_was_up_for_long_begins_again(up: float, stable: bool) -> None:
    assert is_stable(BACKOFF, up) is stable


class NaiveLog:
    def __init__(self, limit: int, period: float) -> None:
        self.limit = limit
        self.period = period
        self.times: list[float] = []

    def add(self, now: float) -> bool:
        self.times = [then for then in [*self.times, now] if now - then <= self.period]
        return len(self.times) <= self.limit


@pytest.mark.parametrize(
    ("limit", "times", "allowed"),
    [
        (0, [0.0], [False]),
        (1, [0.0, 1.0], [True, False]),
        (1, [0.0, 5.0], [True, False]),  # as old as the period still counts
        (1, [0.0, 5.1], [True, True]),
        (2, [0.0, 3.0, 5.5, 6.0], [True, True, True, False]),
    ],
)
def test_one_more_than_the_limit_within_the_period_is_too_many(
    limit: int, times: list[float], allowed: list[bool]
) -> None:
    log = RestartLog(limit, 5.0)
    assert [log.add(now) for now in times] == allowed


@given(st.integers(0, 5), st.floats(0.5, 5.0), st.lists(st.floats(0, 3.0), max_size=30))
def test_it_agrees_with_the_naive_log(limit: int, period: float, pauses: list[float]) -> None:
    log, naive, now = RestartLog(limit, period), NaiveLog(limit, period), 0.0
    for pause in pauses:
        now += pause
        assert log.add(now) == naive.add(now)


@pytest.mark.parametrize(
    ("times", "allowed"),
    [([1.0, 10.0, 1.5], [True, True, False]), ([20.0, 1.0, 10.0], [True, True, True])],
)
def test_late_restarts_count_in_any_order(times: list[float], allowed: list[bool]) -> None:
    log = RestartLog(1, 5.0)
    assert [log.add_late(at) for at in times] == allowed


def test_it_keeps_no_more_than_can_matter() -> None:
    log = RestartLog(3, 1e9)
    for now in range(10_000):
        log.add(float(now))
    assert len(log._times) <= 3 + 1


@pytest.mark.parametrize("failed", ["a", "b", "c"])
def test_one_for_one(failed: str) -> None:
    assert one_for_one(["a", "b", "c"], failed) == RestartPlan([], [failed])


@pytest.mark.parametrize(
    ("failed", "stop"), [("a", ["c", "b"]), ("b", ["c", "a"]), ("c", ["b", "a"])]
)
def test_one_for_all(failed: str, stop: list[str]) -> None:
    assert one_for_all(["a", "b", "c"], failed) == RestartPlan(stop, ["a", "b", "c"])


@pytest.mark.parametrize(
    ("failed", "stop", "start"),
    [("a", ["c", "b"], ["a", "b", "c"]), ("b", ["c"], ["b", "c"]), ("c", [], ["c"])],
)
def test_rest_for_one(failed: str, stop: list[str], start: list[str]) -> None:
    assert rest_for_one(["a", "b", "c"], failed) == RestartPlan(stop, start)


@pytest.mark.parametrize("name", sorted(STRATEGIES))
def test_every_strategy_restarts_the_failed_child_and_stops_only_others(name: str) -> None:
    plan = STRATEGIES[name](["a", "b", "c"], "b")
    assert "b" in plan.start and "b" not in plan.stop
    assert plan.start == sorted(plan.start)
    assert plan.stop == sorted(plan.stop, reverse=True)


@pytest.mark.parametrize(
    ("restart", "restarted"),
    [
        ("permanent", {"normal", "shutdown", "killed", "crash", "noconnection", "noproc"}),
        ("transient", {"killed", "crash", "noconnection", "noproc"}),
        ("temporary", set()),
        ("never", set()),
    ],
)
def test_which_reasons_restart_which_child(restart: str, restarted: set[ReasonKind]) -> None:
    kinds: list[ReasonKind] = ["normal", "shutdown", "killed", "crash", "noconnection", "noproc"]
    assert {kind for kind in kinds if RESTARTS_AFTER[restart](Reason(kind, "term"))} == restarted
