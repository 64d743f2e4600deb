"""A child that restarts without its siblings, while a deploy excuses its failures."""

from __future__ import annotations

from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import events as e
from otp.supervisor.machine import SupervisorMachine
from tests.otp.supervisor.test_machine import CRASH

DB = 1
WEB = 2


def running() -> SupervisorMachine:
    children = (WireChild("db"), WireChild("web"))
    machine = SupervisorMachine(WireSupervisor("root", children, "one_for_all", max_restarts=100))
    for incoming in (e.Begin(), e.ProcessStarted(DB, "<1>"), e.ProcessStarted(WEB, "<2>")):
        machine.step(incoming, 0.0)
    return machine


def pause_after_failed_retry(machine: SupervisorMachine, excuse: e.Excuse) -> float:
    [start] = machine.step(machine.pending_retry("db"), 0.0)
    assert isinstance(start, e.StartProcess), "the sibling must keep running"
    effects = machine.step(e.StartFailed(DB, CRASH, excuse=excuse), 0.0)
    return sum(effect.seconds for effect in effects if isinstance(effect, e.Delay))


def test_the_pauses_after_a_failed_update_keep_growing_despite_an_excuse() -> None:
    machine = running()
    machine.step(e.Call(1, e.ReplaceChild("db", if_failed="resume")), 0.0)
    machine.step(e.ProcessExited(DB, "<1>", CRASH), 0.0)
    machine.step(e.StartFailed(DB, CRASH), 0.0)

    pauses = [pause_after_failed_retry(machine, "with_siblings") for _ in range(3)]

    assert pauses == [2.0, 4.0, 8.0]


def test_an_excuse_only_postpones_the_first_pause() -> None:
    machine = running()
    machine.step(e.ProcessExited(DB, "<1>", CRASH, excuse="alone"), 0.0)

    pauses = [pause_after_failed_retry(machine, excuse) for excuse in ("alone", "", "alone")]

    assert pauses == [0.0, 1.0, 2.0]
