"""What a node shows: rows in tree order, reports as lines that a person or a program reads."""

from __future__ import annotations

import json
import os
from typing import cast, get_args

import msgspec
import psutil
import pytest

from otp.core import messages as m
from otp.core.messages import AUTO_SHUTDOWN, KILLED
from otp.core.reports import (
    AnyReport,
    ChildExited,
    ChildStarted,
    ChildStartFailed,
    EssentialEnded,
    GaveUp,
    MessagesDropped,
    NodeFault,
    OrphansKilled,
    PeerDown,
    PeerUp,
    Report,
    RestartDelayed,
    RunSkipped,
    StrangerRejected,
)
from otp.core.requests import ProcessInfo
from otp.core.tree import WireChild, WireSupervisor
from otp.node.requests import process_infos
from otp.supervisor.events import Begin, ProcessStarted
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess, ProcessOwner, ProcessState, Spawner
from otp.telemetry.log_format import format_report

WORKER, PROGRAM = WireChild("w"), WireChild("p", "program", command=("redis",))
AT = 1_000_000_000.0


class FakeProcess:
    pid = 17


class FakeSpawner:
    """All that the view asks of a spawner."""

    zygote_pid = FakeProcess.pid

    def __init__(self) -> None:
        self.processes: dict[int, ChildProcess] = {}


def run(unit: RunningSupervisor, id: str, serial: int, child: WireChild, *, began: bool) -> None:
    """The child has a process, which has said that it serves, or has not yet."""
    (key,) = (entry.key for entry in unit._machine.entries() if entry.id == id)
    owner = cast(ProcessOwner, None)  # nothing happens to this process
    running = ChildProcess(serial, f"<c.{serial}@a>", unit.path_of(id), child, owner)
    running.os_pid, running.started_at = 100 + serial, AT
    running.state = ProcessState.STARTED if began else ProcessState.STARTING
    unit._processes[key] = running
    if began:
        unit._machine.step(ProcessStarted(key, running.pid), 0.0)


@pytest.fixture
def root() -> RunningSupervisor:
    """The worker of root runs; the program of pool, below it, is on its way."""
    pool_spec = WireSupervisor("pool", (PROGRAM, WireChild("later")))
    root = RunningSupervisor(WireSupervisor("root", (WORKER, pool_spec)), "root", "", "<c.s1@a>")
    pool = RunningSupervisor(pool_spec, "root/pool", "pool", "<c.s2@a>")
    for unit in (root, pool):
        unit.started_at = AT
        unit._machine.step(Begin(), 0.0)
    run(root, "w", 1, WORKER, began=True)
    run(pool, "p", 2, PROGRAM, began=False)
    root._restarts["w"], root._last_exit["w"] = 2, "killed"
    root._supervisors[root._machine.entries()[1].key] = pool
    pool.parent = root
    return root


def test_every_process_is_a_row_parents_first(root: RunningSupervisor) -> None:
    node, zygote, *rows = process_infos("a", cast(Spawner, FakeSpawner()), [root])
    assert (node.path, node.type, node.pid) == ("a", "node", os.getpid())
    assert abs(node.started - psutil.Process().create_time()) < 1
    assert (zygote.path, zygote.type, zygote.pid) == ("zygote", "zygote", FakeProcess.pid)
    kept = "permanent"
    assert [row.status for row in rows] == [*("running",) * 3, "starting", "inactive"]
    assert [row.start_method for row in rows] == ["", "fork", "", "", ""]
    rows = [msgspec.structs.replace(row, start_method="") for row in rows]
    assert [msgspec.structs.replace(row, status="", crashes=None) for row in rows] == [
        ProcessInfo("root", "supervisor", "running", 0, "<c.s1@a>", 0, AT),
        ProcessInfo("root/w", "worker", "running", 101, "<c.1@a>", 2, AT, "killed", restart=kept),
        ProcessInfo("root/pool", "supervisor", "running", 0, "<c.s2@a>", 0, AT, restart=kept),
        ProcessInfo("root/pool/p", "program", "starting", 102, "<c.2@a>", 0, AT, restart=kept),
        ProcessInfo("root/pool/later", "worker", "undefined", 0, "", 0, 0.0, restart=kept),
    ]


SENTENCES: list[tuple[Report, str]] = [
    (ChildStarted("r/a", AT, 7), "r/a: started, pid 7"),
    (ChildStarted("r/a", AT, 7, 2), "r/a: started, pid 7 (restart 2)"),
    (ChildStarted("r/s", AT), "r/s: started"),
    (ChildExited("r/a", AT, 7, KILLED, True), "r/a: exited, pid 7 (killed), restarting"),
    (ChildExited("r/s", AT), "r/s: exited (normal)"),
    (OrphansKilled("r/a", AT, 1, "x"), "r/a: killed a process that it had left running (x)"),
    (OrphansKilled("r/a", AT, 2, "x"), "r/a: killed 2 processes that it had left running (x)"),
    (ChildStartFailed("r/a", AT, m.Reason("crash", "boom")), "r/a: did not start (crash: boom)"),
    (GaveUp("r", AT), "r: gave up: too many restarts"),
    (
        GaveUp("r", AT, AUTO_SHUTDOWN),
        "r: shut down, because its significant children exited (auto_shutdown)",
    ),
    (
        RestartDelayed("r/a", AT, 3.1416, "backoff"),
        "r/a: restarting in 3.14 s (backoff)",
    ),
    (RunSkipped("r/a", AT, "it runs"), "r/a: a scheduled run was skipped (it runs)"),
    (
        EssentialEnded("r/a", AT, "crash: exit code 3", 3),
        "r/a: essential child exited and will not be restarted (crash: exit code 3); "
        "the node exits with code 3",
    ),
    (NodeFault("a", AT, "the zygote died"), "a: the zygote died"),
    (MessagesDropped("r/a", AT, 3), "r/a: 3 messages dropped (queue full)"),
    (PeerUp("b", AT), "node b: connected"),
    (PeerDown("b", AT, "closed"), "node b: connection lost (closed)"),
    (PeerDown("b", AT, "refused", is_attempt=True), "node b: cannot connect (refused)"),
    (StrangerRejected("h", AT, 1, "mute"), "h: 1 connection rejected (mute)"),
    (StrangerRejected("h", AT, 9, "mute"), "h: 9 connections rejected (mute)"),
]


@pytest.mark.parametrize(("report", "sentence"), SENTENCES)
def test_a_report_reads_as_a_sentence(report: Report, sentence: str) -> None:
    clock, node, said = format_report(report, "a", "text").split(" ", 2)
    assert (node, said) == ("[a]", sentence)
    assert len(clock) == len("23:59:59") and clock[2] == clock[5] == ":"


def test_every_kind_of_report_has_its_sentence() -> None:
    assert {type(report) for report, _ in SENTENCES} == set(get_args(AnyReport))


@pytest.mark.parametrize("report", [report for report, _ in SENTENCES])
def test_as_json_a_report_is_one_object_on_one_line(report: Report) -> None:
    line = format_report(report, "a", "json")
    assert "\n" not in line
    read = json.loads(line)
    assert (read["node"], read["type"], read["at"]) == ("a", type(report).__name__, AT)
