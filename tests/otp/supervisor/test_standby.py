"""A singleton goes on standby and returns without affecting its siblings or the restart limit."""

import pytest

from otp.core.messages import KILLED
from otp.core.requests import StopChild
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import events as e
from otp.supervisor.machine import SupervisorMachine

SIBLING = 1
SINGLETON = 2
ACTIVATE = e.Call("activate", e.Activate("singleton"))


def on_standby(restart="permanent", **options):
    children = (WireChild("sibling"), WireChild("singleton", restart=restart, singleton=True))
    machine = SupervisorMachine(WireSupervisor("root", children, **options))
    machine.step(e.Begin(), 0)
    machine.step(e.ProcessStarted(SIBLING, "<1>"), 0)
    assert machine.step(e.ProcessIgnored(SINGLETON, standby=True), 0) == [e.SupervisorStarted()]
    return machine


def effects(machine, incoming):
    return [type(effect) for effect in machine.step(incoming, 0)]


@pytest.mark.parametrize("strategy", ["one_for_one", "one_for_all", "rest_for_one"])
@pytest.mark.parametrize("restart", ["permanent", "transient"])
def test_a_lost_lease_is_no_restart(strategy, restart):
    machine = on_standby(restart, strategy=strategy, max_restarts=0)
    for pid in ("<2>", "<3>"):
        assert effects(machine, ACTIVATE) == [e.StartProcess]
        machine.step(e.ProcessStarted(SINGLETON, pid), 0)
        killed = e.ProcessExited(SINGLETON, pid, KILLED, standby=True)
        assert effects(machine, killed) == [e.ChildReport]


@pytest.mark.parametrize("give_up", [0.0, 30.0])
def test_a_failed_activation_is_not_retried(give_up):
    machine = on_standby(give_up=give_up)
    machine.step(ACTIVATE, 0)
    assert effects(machine, e.StartFailed(SINGLETON, KILLED)) == [e.ChildReport, e.Reply]
    assert machine.is_standby("singleton")


def test_a_slow_activation_does_not_delay_the_restart_of_a_sibling():
    machine = on_standby()
    machine.step(ACTIVATE, 0)
    assert e.StartProcess in effects(machine, e.ProcessExited(SIBLING, "<1>", KILLED))


def test_a_late_activation_does_not_undo_a_stop():
    machine = on_standby()
    machine.step(e.Call("stop", StopChild("singleton")), 0)
    assert effects(machine, ACTIVATE) == [e.Reply]


def test_an_activation_does_not_overtake_a_group_restart():
    machine = on_standby(strategy="rest_for_one", max_restarts=0, give_up=30.0)
    *_, delay = machine.step(e.ProcessExited(SIBLING, "<1>", KILLED), 0)
    assert effects(machine, ACTIVATE) == [e.Reply]
    machine.step(delay.input, 0)
    assert e.StartProcess in effects(machine, e.ProcessStarted(SIBLING, "<2>"))


def test_a_lost_lease_ends_a_trial():
    machine = on_standby()
    machine.step(e.Call("update", e.ReplaceChild("singleton", stable_for=5.0)), 0)
    machine.step(e.ProcessStarted(SINGLETON, "<2>"), 0)
    killed = e.ProcessExited(SINGLETON, "<2>", KILLED, standby=True)
    assert e.Reply("update", e.Ok(ignored=True)) in machine.step(killed, 0)
    assert machine.is_standby("singleton")
