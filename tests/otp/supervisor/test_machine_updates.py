"""Stops and replacements for which the supervisor does not wait."""

from __future__ import annotations

import pytest

from otp.core.messages import NORMAL, SHUTDOWN
from otp.core.requests import RestartChild, StartDynamic, StopChild, TerminateChild, WhichChildren
from otp.core.tree import WireChild
from otp.supervisor.events import (
    Call,
    Ok,
    ProcessExited,
    ReplaceChild,
    Reply,
    StopProcess,
    StopSupervisor,
    SupervisorExited,
    Trial,
)
from tests.otp.supervisor.test_machine import CRASH, Shell, names


class Patient(Shell):
    """A shell in which the child `slow` exits only when the test says."""

    def answers(self, effect):
        slow = self.machine.entry("slow")
        if isinstance(effect, StopProcess) and slow is not None and effect.key == slow.key:
            return []
        return super().answers(effect)

    def exit(self, id, reason=CRASH):
        entry = self.machine.entry(id)
        return self.settle(ProcessExited(entry.key, entry.pid, reason))


def replies(effects):
    return [(one.request_id, one.result) for one in effects if isinstance(one, Reply)]


def test_requests_about_a_stopping_child_wait_in_order_and_others_do_not():
    shell = Patient("a", "slow").begin()
    assert names(shell.settle(Call(1, StopChild("slow")))) == ["-2"]
    assert shell.settle(Call(2, RestartChild("slow"))) == []
    assert len(shell.call(WhichChildren())) == 2
    assert names(shell.exit("a")) == ["+1"]
    assert replies(shell.exit("slow", SHUTDOWN)) == [(1, Ok()), (2, Ok("<4>"))]


def test_a_restart_that_includes_a_stopping_child_waits_and_counts_once():
    shell = Patient("a", "b", "c", "slow", strategy="one_for_all", max_restarts=1).begin()
    shell.settle(Call(1, StopChild("slow")))
    assert shell.exit("a") == shell.exit("b") == []
    assert [entry.state for entry in shell.call(WhichChildren())][:2] == ["restarting"] * 2
    assert names(shell.exit("slow", SHUTDOWN)) == ["-3", "+1", "+2", "+3", "+4"]


def test_an_exit_that_does_not_count_leaves_the_restart_limit_alone():
    shell = Patient("a", max_restarts=1).begin()
    for counts in (False, False, True):
        entry = shell.machine.entry("a")
        exited = ProcessExited(entry.key, entry.pid, CRASH, counts=counts)
        assert names(shell.settle(exited)) == ["+1"]
    shell.exit("a")
    assert shell.machine.exited


@pytest.mark.parametrize("is_terminated", [False, True])
def test_a_dynamic_child_is_replaced_unless_it_is_terminated_meanwhile(is_terminated):
    shell = Shell("a", strategy="simple_one_for_one").begin()
    shell.call(StartDynamic("x", b""))
    [old] = shell.machine.entries()
    shell.machine.step(Call(1, ReplaceChild("x", key=old.key)), 0.0)
    if is_terminated:
        shell.settle(Call(2, TerminateChild(old.pid)))
    shell.settle(ProcessExited(old.key, old.pid, SHUTDOWN))
    left = [(entry.id, entry.pid) for entry in shell.machine.entries()]
    assert left == ([] if is_terminated else [("x", "<2>")])


def test_rest_for_one_restarts_what_comes_after_a_stopping_child_at_once():
    shell = Patient("slow", "b", "c", strategy="rest_for_one").begin()
    shell.settle(Call(1, StopChild("slow")))
    assert names(shell.exit("b")) == ["-3", "+2", "+3"]


def test_the_supervisors_own_stop_waits_without_a_second_signal():
    shell = Patient("a", "slow").begin()
    shell.settle(Call(1, StopChild("slow")))
    assert shell.settle(StopSupervisor(SHUTDOWN)) == []
    effects = shell.exit("slow", SHUTDOWN)
    assert names(effects) == ["-1"] and SupervisorExited(SHUTDOWN) in effects


@pytest.mark.parametrize(
    ("change", "exits"), [(StopChild("slow"), True), (ReplaceChild("slow"), False)]
)
def test_only_a_child_that_is_being_replaced_still_counts_as_significant(change, exits):
    children = (WireChild(id, restart="transient", significant=True) for id in ("a", "slow"))
    shell = Patient(*children, auto_shutdown="all_significant").begin()
    shell.settle(Call(1, change))
    shell.exit("a", NORMAL)
    assert shell.machine.stopping == exits


def test_a_child_gets_its_new_spec_only_after_the_trial():
    shell, new = Shell("a", max_restarts=0).begin(), WireChild("a", command=("new",))
    for passes in (False, True):
        effects = shell.settle(Call(1, ReplaceChild("a", new, start_first=True, stable_for=5.0)))
        (over,) = [one.input for one in effects if isinstance(one, Trial)]
        effects = shell.settle(over if passes else ProcessExited(over.key, over.pid, CRASH))
        assert names(effects) == (["-1"] if passes else [])
        assert isinstance(replies(effects)[0][1], Ok) == passes == (shell.machine.specs == [new])


def test_a_trial_ends_when_the_old_process_restarts_with_its_siblings():
    shell = Shell("a", "b", strategy="one_for_all").begin()
    shell.settle(Call(1, ReplaceChild("a", start_first=True, stable_for=5.0)))
    effects = shell.settle(ProcessExited(1, "<1>", CRASH))
    assert names(effects) == ["-3", "-2"] and replies(effects)[0][1].word == "interrupted"
    assert names(shell.settle(Call(2, ReplaceChild("a")))) == ["+1", "+2"]


def test_a_child_stops_after_those_that_depend_on_it_through_a_finished_job():
    children = (
        WireChild("db"),
        WireChild("migrate", restart="never", depends_on=("db",)),
        WireChild("slow", depends_on=("migrate",)),
        WireChild("other"),
    )
    shell = Patient(*children, parallel=True).begin()
    shell.exit("migrate", NORMAL)
    assert names(shell.settle(StopSupervisor(SHUTDOWN))) == ["-3", "-4"]
    assert names(shell.exit("slow", SHUTDOWN)) == ["-1"]
