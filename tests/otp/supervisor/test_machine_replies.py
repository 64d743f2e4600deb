"""The machine's refusals and reports, and the late inputs that it ignores."""

from __future__ import annotations

import pytest

from otp.core.messages import NORMAL, SHUTDOWN
from otp.core.requests import GetChildSpec, StartChild, StartDynamic, StopChild, TerminateChild
from otp.core.tree import Backoff, WireChild, WireSupervisor
from otp.supervisor import events as e
from tests.otp.supervisor.scripted import Scripted
from tests.otp.supervisor.test_machine import CRASH, Shell
from tests.otp.supervisor.test_machine_ready import slow


@pytest.mark.parametrize(
    ("start", "refusal"),
    [
        (StartChild(WireChild("web")), e.RequestError("already_started", pid="<1>")),
        (StartChild(WireChild("job")), e.RequestError("already_present")),
        (
            StartChild(WireChild("a", significant=True)),
            e.RequestError("bad_spec", "bad_combination"),
        ),
        (StartDynamic("label", b""), e.RequestError("bad_spec", "invalid_child_spec")),
    ],
)
def test_a_start_is_refused_in_the_words_of_otp(start, refusal):
    assert Scripted("web", WireChild("job", autostart=False)).call(start) == refusal


def test_a_child_can_be_added_again_while_its_predecessor_is_stopping():
    web = WireChild("web", restart="temporary")
    shell = Scripted(web)
    shell.step(e.Call(1, StopChild("web")))
    assert shell.step(e.Call(2, StartChild(web))) == []
    assert shell.crash("web", SHUTDOWN) == ["+web"]


def test_a_stop_behind_the_update_of_a_declared_child_waits_for_its_turn():
    shell = Scripted("web")
    shell.step(e.Call(1, e.ReplaceChild("web")))
    assert shell.step(e.Call(2, TerminateChild("web"))) == []
    assert shell.machine.upcoming("web") is not None
    assert shell.crash("web", SHUTDOWN) == ["+web", "-web"]


def test_a_killed_supervisor_answers_the_update_that_is_on_trial():
    shell = Scripted("web")
    shell.ask(e.ReplaceChild("web", stable_for=5.0))
    shell.run(e.KillSupervisor())
    assert shell.reply == e.RequestError("noproc")


def test_only_a_child_that_is_marked_as_a_standby_is_activated():
    shell = Scripted(WireChild("web", autostart=False))
    assert shell.call(e.Activate("web")) == e.Ok(ignored=True)
    shell.machine.set_standby("web", True)
    assert shell.call(e.Activate("web")) == e.Ok("<1>")


@pytest.mark.parametrize(
    ("restart", "max_restarts", "give_up", "restarts"),
    [
        ("permanent", 1, 0.0, True),
        ("permanent", 0, 0.0, False),
        ("permanent", 0, 60.0, True),
        ("never", 1, 60.0, False),
    ],
)
def test_the_report_of_an_exit_says_whether_a_restart_follows(
    restart, max_restarts, give_up, restarts
):
    shell = Scripted(WireChild("web", restart=restart), max_restarts=max_restarts, give_up=give_up)
    shell.crash("web")
    assert e.ChildReport("child_exited", 1, "web", "<1>", CRASH, restarts) in shell.effects


def test_a_sibling_that_crashes_during_a_group_restart_is_reported_with_its_own_reason():
    shell = Scripted("db", "web", "mail", strategy="one_for_all")
    shell.step(shell.exited("db"))
    shell.step(shell.exited("web"))
    assert shell.step(shell.exited("mail", SHUTDOWN))[:2] == [
        e.ChildReport("child_exited", 3, "mail", "<3>", SHUTDOWN, restart=True),
        e.ChildReport("child_exited", 2, "web", "<2>", CRASH, restart=True),
    ]


def test_any_significant_child_ends_its_supervisor_without_an_error():
    jobs = (WireChild(id, restart="transient", significant=True) for id in "ab")
    shell = Scripted(*jobs, WireChild("c", restart="transient"), auto_shutdown="any_significant")
    assert shell.crash("c", NORMAL) == []
    assert shell.crash("a", NORMAL) == ["-b", "exited"]


def test_a_supervisor_that_was_killed_before_it_began_starts_nothing():
    shell = Shell("web")
    shell.step(e.KillSupervisor())
    assert shell.step(e.Begin()) == []
    assert shell.machine.entries() == ()


def test_a_late_notice_of_a_delay_changes_nothing():
    shell = Scripted("web")
    assert shell.run(e.ProcessDelayed(1, "<1>"), e.ProcessDelayed(9, "<9>")) == []
    assert shell.machine.entry("web").pid == "<1>"


def test_a_stop_does_not_end_with_the_exit_of_another_process():
    shell = Scripted("web")
    shell.step(e.Call(1, TerminateChild("web")))
    assert shell.step(e.ProcessExited(1, "<0>", CRASH)) == []


def test_a_dynamic_child_does_not_show_its_old_pid_while_it_restarts():
    shell = Scripted(slow("worker"), strategy="simple_one_for_one")
    shell.ask(StartDynamic("first", b""))
    shell.run(shell.ready("first"))
    for incoming in (shell.exited("first"), shell.failed("first")):
        shell.step(incoming)
        assert shell.machine.entries()[0].pid is None


def test_the_pause_after_a_give_up_is_not_shortened_at_random():
    shell = Scripted("web", backoff=Backoff(jitter=0.5), give_up=60.0, max_restarts=0)
    shell.crash("web")
    assert (shell.pauses, shell.last(e.Delay).jitter) == ([60], 0)


def test_the_backoff_of_a_nested_supervisor_does_not_delay_its_own_restart():
    shell = Scripted(WireSupervisor("inner", backoff=Backoff()))
    for _ in range(2):
        assert shell.all_ready().crash("inner") == ["+inner"]


def test_an_unknown_id_is_not_taken_for_a_dynamic_child_that_has_exited():
    not_found = e.RequestError("not_found")
    assert Scripted("web").call(TerminateChild("unknown")) == not_found
    assert Scripted("web", strategy="simple_one_for_one").call(GetChildSpec("unknown")) == not_found


def test_a_supervisor_of_dynamic_children_needs_a_template():
    exited = Scripted(strategy="simple_one_for_one").last(e.SupervisorExited)
    assert exited.error == "bad_spec:bad_start_spec"


def test_a_dynamic_child_is_forgotten_even_if_an_update_stops_it():
    shell = Scripted("worker", strategy="simple_one_for_one")
    pid = shell.call(StartDynamic("first", b"")).pid
    shell.ask(StopChild(pid, returns=True))
    assert shell.machine.entries() == ()


def test_a_kill_abandons_a_restarting_dynamic_child_without_its_old_pid():
    shell = Scripted(slow("worker"), strategy="simple_one_for_one")
    shell.ask(StartDynamic("first", b""))
    shell.run(shell.ready("first"))
    shell.crash("first")
    assert e.AbandonProcess(1) in shell.step(e.KillSupervisor())


@pytest.mark.parametrize(("give_up", "restarts"), [(0.0, False), (0.5, True)])
def test_an_exit_beyond_the_limit_announces_a_restart_however_short_the_pause(give_up, restarts):
    shell = Scripted("web", max_restarts=0, give_up=give_up)
    shell.crash("web")
    assert ("child_exited", "web", restarts) in shell.reports
