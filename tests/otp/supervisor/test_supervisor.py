"""Replies of supervisors."""

from __future__ import annotations

from typing import Any

import pytest

from otp.core import messages as m
from otp.core.protocol.frames import Failure
from otp.core.requests import (
    ChildCounts,
    ChildInfo,
    CountChildren,
    DeleteChild,
    RestartChild,
    StartChild,
    StartDynamic,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import events as s
from otp.supervisor.calls import reply_to
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess

PID, SUP = "<c.7@a>", "<c.s7@a>"
WORKER = WireChild("w")


@pytest.fixture
def unit() -> RunningSupervisor:
    """A supervisor under which one process runs."""
    made = RunningSupervisor(WireSupervisor("pool", children=(WORKER,)), "root/pool", "pool", SUP)
    running = ChildProcess(7, PID, "root/pool/w", WORKER, None)  # type: ignore[arg-type]
    running.os_pid = 4711
    made._processes[1] = running
    return made


@pytest.mark.parametrize(
    ("refused", "failure"),
    [
        (s.RequestError("noproc"), Failure("noproc", "the supervisor root/pool")),
        (s.RequestError("overloaded"), Failure("overloaded", "the supervisor root/pool")),
        (s.RequestError("running"), Failure("supervisor", "running")),
        (s.RequestError("bad_spec", "no id"), Failure("supervisor", "bad_spec: no id")),
        (
            s.RequestError("start_failed", reason=m.Reason("crash", "boom")),
            Failure("supervisor", "start_failed: crash: boom"),
        ),
    ],
)
def test_a_refusal_is_a_failure_with_its_word_first(
    unit: RunningSupervisor, refused: s.RequestError, failure: Failure
) -> None:
    assert reply_to(WhichChildren(), refused, unit) == failure


@pytest.mark.parametrize(
    ("request_", "result", "expected"),
    [
        (StartChild(WORKER), s.Ok(PID), ChildInfo("w", "running", "worker", PID, 4711)),
        (RestartChild("w"), s.Ok(PID), ChildInfo("w", "running", "worker", PID, 4711)),
        (StartDynamic("j", b""), s.Ok(PID), ChildInfo("j", "running", "worker", PID, 4711)),
        (StartDynamic("j", b""), s.Ok(SUP), ChildInfo("j", "running", "supervisor", SUP)),
        (RestartChild("w"), s.Ok(ignored=True), ChildInfo("w", "undefined", "worker")),
        (TerminateChild("w"), s.Ok(), None),
        (DeleteChild("w"), s.Ok(), None),
        (CountChildren(), ChildCounts(1, 2, 3, 4), ChildCounts(1, 2, 3, 4)),
    ],
)
def test_what_the_caller_gets(
    unit: RunningSupervisor, request_: Any, result: s.Result, expected: Any
) -> None:
    assert reply_to(request_, result, unit) == expected


def test_the_list_of_children_has_os_pids_where_there_is_a_process(unit: RunningSupervisor) -> None:
    entries = (
        s.ChildEntry(1, "w", "running", "worker", PID),
        s.ChildEntry(2, "x", "restarting", "worker"),
    )
    assert reply_to(WhichChildren(), entries, unit) == [
        ChildInfo("w", "running", "worker", PID, 4711),
        ChildInfo("x", "restarting", "worker"),
    ]
