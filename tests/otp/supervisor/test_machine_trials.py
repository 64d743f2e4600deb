"""The trial of a child's new process, and the child's fate if that fails."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from otp.core.messages import NORMAL, Reason
from otp.core.requests import GetChildSpec, RestartChild, StartDynamic, StopChild, TerminateChild
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import events as e
from otp.supervisor.restart_rules import RESUMING
from tests.otp.supervisor.scripted import Scripted
from tests.otp.supervisor.test_machine import CRASH
from tests.otp.supervisor.test_machine_ready import BACKOFF, slow

PROGRAM = WireChild("web", kind="program", command=("serve",))


def begin_trial(shell, **options):
    """Returns the input that would end the trial of `web`."""
    shell.ask(e.ReplaceChild("web", stable_for=5.0, **options))
    return shell.last(e.Trial).input


def fail_trial(shell, **options):
    trial = begin_trial(shell, **options)
    shell.settle(e.ProcessExited(trial.key, trial.pid, CRASH))


def test_a_replacement_is_refused_for_a_child_that_is_unknown_on_trial_or_waiting():
    shell = Scripted("web", slow("db"), "mail")
    begin_trial(shell)
    for id, word in (("unknown", "not_found"), ("web", "running"), ("mail", "waiting")):
        assert shell.call(e.ReplaceChild(id)) == e.RequestError(word)
    assert "+mail" not in shell.run(shell.ready("db"))
    assert shell.ask(e.ReplaceChild("mail")) == ["+mail", "started"]


@pytest.mark.parametrize("run", [None, WireChild("web", command=("once",))])
def test_a_replacement_starts_the_new_spec_with_the_reserved_descriptors(run):
    shell = Scripted("web")
    shell.ask(e.ReplaceChild("web", PROGRAM, run))
    assert shell.last(e.StartProcess) == e.StartProcess(1, run or PROGRAM, restart=True)
    assert (shell.machine.specs, shell.reply) == ([PROGRAM], e.Ok("<2>"))


def test_a_new_process_starts_beside_the_old_one_only_if_that_is_ready():
    shell = Scripted(slow("web"), WireChild("job", autostart=False))
    assert shell.ask(e.ReplaceChild("web", start_first=True))[0] == "-web"
    shell.ask(e.ReplaceChild("job", start_first=True, stable_for=5.0))
    assert shell.machine.entry("job").second == 0


@pytest.mark.parametrize(
    ("may_finish", "reason", "failure"),
    [
        (True, NORMAL, None),
        (True, CRASH, CRASH),
        (False, NORMAL, Reason("crash", "it exited within 5 s")),
    ],
)
def test_only_a_job_passes_its_trial_by_finishing(may_finish, reason, failure):
    shell = Scripted(WireChild("web", restart="transient"))
    begin_trial(shell, may_finish=may_finish)
    assert shell.crash("web", reason) == []
    refusal = e.RequestError("start_failed", reason=failure)
    assert shell.reply == (refusal if failure else e.Ok(ignored=True))
    report = shell.last(e.ChildReport)
    assert report.kind == ("child_exited" if may_finish else "child_start_failed")
    assert report.reason == (failure or NORMAL)
    assert shell.machine.entry("web").state == "undefined"


def test_a_child_passes_its_trial_if_it_needs_no_process_or_goes_on_standby():
    shell = Scripted("web", slow("db")).all_ready()
    shell.ask(e.ReplaceChild("db"))
    assert e.Reply("request", e.Ok(ignored=True)) in shell.step(e.ProcessIgnored(2))
    trial = begin_trial(shell)
    on_standby = e.ProcessExited(trial.key, trial.pid, CRASH, standby=True)
    assert e.Reply("request", e.Ok(ignored=True)) in shell.step(on_standby)


def test_a_delayed_supervisor_passes_its_trial_and_is_retried_if_it_fails_later():
    shell = Scripted(WireSupervisor("inner", (slow("db"),))).all_ready()
    shell.ask(e.ReplaceChild("inner"))
    shell.run(e.ProcessDelayed(1, "<9>"))
    assert shell.reply == e.Ok("<9>")
    assert shell.fail("inner") == ["+inner"]


def test_the_timer_of_an_earlier_trial_does_not_end_the_next():
    shell = Scripted("web")
    earlier = begin_trial(shell)
    shell.crash("web")
    begin_trial(shell)
    assert shell.last(e.Trial).seconds == 5
    assert shell.step(earlier) == []


@pytest.mark.parametrize("stop", [StopChild("web"), TerminateChild("web")])
def test_a_stop_cancels_a_trial(stop):
    shell = Scripted("web")
    trial = begin_trial(shell)
    assert e.Reply("request", e.RequestError("cancelled")) in shell.step(e.Call("stop", stop))
    assert shell.step(trial) == []
    shell.crash("web")
    assert shell.machine.entry("web").state == "undefined"


@pytest.mark.parametrize("returns", [False, True])
def test_only_a_final_stop_cancels_a_replacement_that_waits_for_the_old_process(returns):
    shell = Scripted("web")
    shell.step(e.Call("update", e.ReplaceChild("web")))
    effects = shell.step(e.Call("stop", StopChild("web", returns=returns)))
    assert effects == ([] if returns else [e.Reply("update", e.RequestError("cancelled"))])
    assert ("+web" in shell.crash("web")) == returns


# ---------------------------------------------------------------- after a failed trial


@pytest.mark.parametrize(
    ("if_failed", "state", "pauses"),
    [
        ("stay", "undefined", []),
        ("fail", "running", []),
        ("again", "restarting", []),
        ("resume", "restarting", [1]),
    ],
)
def test_the_request_decides_about_a_child_that_is_left_without_a_process(if_failed, state, pauses):
    shell = Scripted("web", give_up=60.0)
    fail_trial(shell, if_failed=if_failed)
    assert (shell.machine.entry("web").state, shell.pauses) == (state, pauses)


@pytest.mark.parametrize(
    ("child", "give_up", "options", "is_recovering"),
    [
        (PROGRAM, 0.0, {"start_first": True}, True),
        (PROGRAM, 0.0, {"if_failed": "again"}, True),
        (PROGRAM, 0.0, {"if_failed": "resume"}, True),
        (PROGRAM, 0.0, {"if_failed": "stay"}, False),
        (PROGRAM, 60.0, {"start_first": True}, False),
        (WireChild("web"), 0.0, {"start_first": True}, False),
    ],
)
def test_a_program_that_goes_on_restarts_with_pauses(child, give_up, options, is_recovering):
    shell = Scripted(child, give_up=give_up)
    fail_trial(shell, **options)
    shell.ask(e.ReplaceChild("web", if_failed="resume"))
    shell.crash("web")
    assert shell.crash("web") == ([] if is_recovering else ["+web"])


def test_restarts_count_again_once_a_restarted_program_has_been_stable():
    shell = Scripted(PROGRAM, max_restarts=0)
    fail_trial(shell, start_first=True)
    shell.now += RESUMING.stable_after  # the old process proves nothing
    assert shell.crash("web") == ["+web"]
    assert shell.crash("web") == []
    shell.end_pause()
    shell.now += RESUMING.stable_after
    assert shell.crash("web") == ["exited"]


def test_restarts_count_again_after_a_successful_update():
    shell = Scripted(PROGRAM, max_restarts=0)
    fail_trial(shell, start_first=True)
    shell.ask(e.ReplaceChild("web"))
    assert shell.crash("web") == ["exited"]


@pytest.mark.parametrize(
    ("is_recovering", "give_up", "pauses"), [(True, 0.0, [1]), (False, 0.0, []), (True, 60.0, [])]
)
def test_a_child_can_be_marked_as_recovering_only_without_give_up(is_recovering, give_up, pauses):
    shell = Scripted("web", give_up=give_up)
    shell.machine.set_recovering("web", is_recovering)
    for _ in range(2):
        shell.crash("web")
    assert shell.pauses == pauses


@pytest.mark.parametrize("start", [e.ReplaceChild("web"), RestartChild("web")])
def test_a_start_by_request_forgets_earlier_crashes(start):
    shell = Scripted("web", backoff=BACKOFF, give_up=60.0, max_restarts=1)
    shell.crash("web")
    shell.ask(TerminateChild("web"))
    shell.ask(start)
    assert shell.last(e.StartProcess).restart
    assert shell.crash("web") == ["+web"]


@pytest.mark.parametrize(("first", "waits"), [("db", True), ("cache", False), ("unknown", False)])
def test_the_children_that_an_update_has_stopped_start_once_the_first_is_ready(first, waits):
    shell = Scripted("cache", "db", "web", "mail")
    for id in ("db", "web", "mail"):
        shell.ask(StopChild(id, returns=id == "web"))
    assert shell.ask(e.StartAfter(first, ("web", "mail", "unknown"))) == ([] if waits else ["+web"])
    assert shell.ask(RestartChild("db")) == (["+db", "+web"] if waits else ["+db"])
    assert shell.reports[-1] == ("child_started", "web" if waits else "db", waits)


def test_a_nested_supervisor_can_fail_its_trial():
    shell = Scripted(WireSupervisor("inner")).all_ready()
    shell.ask(e.ReplaceChild("inner"))
    shell.fail("inner")
    assert shell.reply == e.RequestError("start_failed", reason=CRASH)


def test_a_temporary_child_keeps_its_spec_during_an_update():
    shell = Scripted(slow("web", restart="temporary")).all_ready()
    shell.ask(StopChild("web", returns=True))
    assert shell.ask(e.ReplaceChild("web")) == ["+web"]
    shell.run(e.ProcessIgnored(1))
    assert (shell.reply, shell.machine.specs) == (e.Ok(ignored=True), [])


# ---------------------------------------------------------------- two processes of one child


def test_a_trial_goes_on_while_the_old_process_restarts_alone():
    shell = Scripted("web")
    trial = begin_trial(shell, start_first=True)
    assert shell.crash("web") == ["+web"]
    assert shell.run(trial) == ["-web"]


def test_a_child_counts_as_running_while_only_its_successor_runs():
    web = WireChild("web", restart="temporary", significant=True)
    shell = Scripted(web, auto_shutdown="all_significant")
    trial = begin_trial(shell, start_first=True)
    assert shell.crash("web") == []
    for request in (RestartChild("web"), e.Amend(WireSupervisor("s"))):
        assert shell.call(request) == e.RequestError("running")
    shell.run(trial)
    assert shell.machine.entry("web").pid == trial.pid


def test_requests_wait_for_the_exit_of_the_old_process_but_not_for_the_trial():
    shell = Scripted("web")
    trial = begin_trial(shell, start_first=True)
    assert shell.call(e.AwaitStop("web")) == e.Ok()
    shell.step(trial)
    assert shell.step(e.Call("wait", e.AwaitStop("web"))) == []
    assert e.Reply("wait", e.Ok()) in shell.step(e.ProcessExited(1, "<1>", NORMAL))


def test_the_timer_of_a_second_process_that_has_crashed_is_ignored():
    shell = Scripted("web")
    fail_trial(shell, start_first=True)
    assert shell.step(shell.last(e.Trial).input) == []


def test_a_query_does_not_call_off_the_update_of_a_dynamic_child():
    shell = Scripted("worker", strategy="simple_one_for_one")
    pid = shell.call(StartDynamic("first", b"")).pid
    shell.step(e.Call(1, e.ReplaceChild("first", key=shell.key("first"))))
    shell.ask(GetChildSpec(pid))
    assert shell.crash("first", NORMAL) == ["+worker"]


def test_an_old_process_that_is_still_stopping_does_not_prevent_an_auto_shutdown():
    web = WireChild("web", restart="transient", significant=True)
    shell = Scripted(web, auto_shutdown="all_significant")
    shell.step(begin_trial(shell, start_first=True))
    shell.crash("web", NORMAL)
    assert shell.machine.stopping


def test_a_group_restart_does_not_wait_for_the_old_process_of_the_crashed_child():
    shell = Scripted("web", "mail", strategy="rest_for_one")
    shell.step(begin_trial(shell, start_first=True))
    assert shell.crash("web") == ["-mail", "+web", "+mail"]


def test_crashes_after_a_failed_update_count_once_a_reload_adds_give_up():
    shell = Scripted(PROGRAM, max_restarts=0)
    fail_trial(shell, start_first=True)
    shell.ask(e.Amend(replace(shell.machine.spec, give_up=60.0), ()))
    shell.crash("web")
    assert shell.pauses == [60]
