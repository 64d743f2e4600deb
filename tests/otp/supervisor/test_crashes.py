"""The history of crashes, give-ups and restarts, without a node."""

from __future__ import annotations

import pytest

from otp.core.messages import KILLED, NORMAL, SHUTDOWN
from otp.core.phrases import GAVE_UP
from otp.core.requests import Condition
from otp.core.status.states import LOOP_SECONDS
from otp.supervisor import crashes
from otp.supervisor.crashes import CrashHistory, Exit, Series


@pytest.fixture
def history():
    return CrashHistory()


def crash(history, path, *times, was_never_live=False):
    for at in times:
        history.exited(path, KILLED, 0.0, at)
        history.restarts.exited(path, Exit(at, "killed", was_never_live))
        history.confirm(path)


def conditions(history):
    return [(one.kind, one.path) for one in history.conditions(0.0)]


@pytest.mark.parametrize(
    ("reason", "uptime", "was_stopped", "series"),
    [
        (KILLED, LOOP_SECONDS - 1, False, Series(3, since=1)),
        (KILLED, LOOP_SECONDS, False, Series(1, since=9)),
        (KILLED, 0, True, Series(2, since=1)),
        (KILLED, LOOP_SECONDS, True, Series()),
        (NORMAL, 0, False, Series()),
        (SHUTDOWN, 0, False, Series()),
    ],
)
def test_a_series_ends_with_a_long_run_or_a_clean_exit(
    history, reason, uptime, was_stopped, series
):
    crash(history, "web", 1, 2)
    history.exited("web", reason, uptime, 9, was_stopped=was_stopped)
    for _ in range(2):
        history.confirm("web")
    assert history.of("web") == series


def test_a_crash_without_a_restart_is_not_counted_after_a_later_stop(history):
    history.exited("web", KILLED, 0, 1)
    history.restarts.exited("web", Exit(1, "killed"))
    history.exited("web", KILLED, 0, 2, was_stopped=True)
    history.restarts.exited("web", None)
    history.confirm("web")
    assert (history.of("web").count, history.restarts.paths) == (0, [])


def test_a_give_up_lasts_until_the_supervisor_has_started(history):
    history.gave_up("jobs", "why", 5)
    history.gave_up_for_good("jobs", "why", 6)
    assert history.conditions(7) == [
        Condition("gave_up", f"{GAVE_UP}: why", "jobs", 5),
        Condition("gave_up_for_good", "why", "jobs", 6),
    ]
    history.started("jobs")
    assert conditions(history) == []


def test_a_forced_stop_is_shown_until_the_next_clean_one(history):
    history.stopped("web", "killed after 5 s", 5)
    assert history.conditions(7) == [Condition("forced_stop", "killed after 5 s", "web", 5)]
    history.stopped("web", "", 8)
    assert conditions(history) == []


def test_forgetting_spares_other_branches_and_final_give_ups(history):
    crash(history, "jobs/mail", 1)
    crash(history, "web", 1)
    history.gave_up("jobs/inner", "why", 1)
    history.gave_up_for_good("jobs/inner", "why", 1)
    history.restarts.exited("jobs/mail", Exit(2, "killed"))
    history.forget_below("jobs")
    history.confirm("jobs/mail")
    assert (history.of("jobs/mail"), history.restarts.paths) == (Series(), ["web"])
    assert conditions(history) == [("gave_up_for_good", "jobs/inner")]


def test_only_the_children_that_crashed_last_are_remembered(history, monkeypatch):
    monkeypatch.setattr(crashes, "SERIES_MAX", 2)
    for path in "abac":
        crash(history, path, 1)
    assert [history.of(path).count for path in "abc"] == [2, 0, 1]
    assert history.restarts.paths == ["a", "c"]


def test_give_ups_forced_stops_and_unconfirmed_exits_are_limited(history, monkeypatch):
    monkeypatch.setattr(crashes, "SERIES_MAX", 1)
    for path in "ab":
        history.gave_up(path, "why", 1)
        history.stopped(path, "killed", 1)
        history.restarts.exited(path, Exit(1, "killed"))
    assert conditions(history) == [("gave_up", "b"), ("forced_stop", "a")]
    for path in "ba":
        history.confirm(path)
    assert history.restarts.paths == ["b"]


@pytest.mark.parametrize(
    ("count", "interval", "quiet"), [(5, 1, LOOP_SECONDS), (5, 100, 400), (2, 3600, 3600)]
)
def test_frequent_restarts_are_over_after_a_quiet_time(history, count, interval, quiet):
    crash(history, "crashed once", 0)
    crash(history, "long ago", *[-9999] * 5)
    times = [10 + number * interval for number in range(count)]
    crash(history, "web", *times, was_never_live=count == crashes.NEVER_LIVE_RESTARTS)
    text = f"frequent restarts, about every {interval} s (last exit: killed); see `otp logs web`"
    end = times[-1] + quiet
    assert history.conditions(end - 1) == [Condition("frequent_restarts", text, "web", 10)]
    assert history.conditions(end) == []


@pytest.mark.parametrize(
    ("never_live", "is_frequent"),
    [([False, False], False), ([False, False, True], False), ([False] * 2 + [True] * 2, True)],
)
def test_few_restarts_are_frequent_only_if_the_last_two_were_never_live(never_live, is_frequent):
    history = CrashHistory()
    for at, was_never_live in enumerate(never_live):
        crash(history, "web", at, was_never_live=was_never_live)
    found = history.restarts.conditions(len(never_live))
    assert [one.path for one in found] == (["web"] if is_frequent else [])
