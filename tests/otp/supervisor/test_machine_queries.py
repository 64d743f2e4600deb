"""The machine's answers about its children, on which the status and waiting callers rely."""

from __future__ import annotations

import pytest

from otp.core.messages import NORMAL, SHUTDOWN
from otp.core.requests import (
    CountChildren,
    DeleteChild,
    GetChildSpec,
    StartChild,
    StartDynamic,
    StopChild,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import WireChild
from otp.supervisor import events as e
from tests.otp.supervisor.scripted import Scripted
from tests.otp.supervisor.test_machine import CRASH, Shell
from tests.otp.supervisor.test_machine_ready import BACKOFF, slow


def stuck(shell, *ids):
    return [id for id in ids if shell.machine.is_stuck(shell.machine.upcoming(id))]


def block(shell):
    """Makes the machine wait for a start, so that all other inputs stay in its mailbox."""
    shell.step(e.Call("start", StartChild(WireChild("new"))))


def test_an_unknown_child_has_no_state():
    machine = Scripted("web").machine
    machine.set_standby("unknown", True)
    machine.set_recovering("unknown", True)
    for find in (machine.key_of, machine.spec_of, machine.pending_retry, machine.upcoming):
        assert find("unknown") is None
    for holds in (machine.is_standby, machine.has_failed_start, machine.must_wait):
        assert not holds("unknown") and not holds("web")
    assert (machine.key_of("web"), machine.spec_of("web")) == (1, WireChild("web"))


def test_a_failed_start_is_remembered_until_one_succeeds():
    shell = Scripted(slow("db"), "web", give_up=60.0)
    shell.fail("db")
    assert shell.machine.has_failed_start("db") and shell.machine.is_delayed
    shell.all_ready()
    assert not shell.machine.has_failed_start("db") and not shell.machine.is_delayed


def test_a_supervisor_that_is_stopping_is_neither_delayed_nor_idle():
    shell = Scripted(slow("db"), "web", give_up=60.0)
    shell.fail("db")
    shell.step(e.StopSupervisor(SHUTDOWN))
    assert not shell.machine.is_delayed and not shell.machine.idle


@pytest.mark.parametrize(
    ("reason", "request_", "state"),
    [
        (CRASH, WhichChildren(), "restarting"),
        (NORMAL, WhichChildren(), "undefined"),
        (CRASH, StopChild("web"), "undefined"),
        (NORMAL, StopChild("web", returns=True), "restarting"),
    ],
)
def test_an_entry_predicts_the_outcome_of_an_exit_in_the_mailbox(reason, request_, state):
    shell = Scripted(WireChild("web", restart="transient"))
    shell.step(e.Call(1, request_))
    assert shell.machine.entry("web").state == "running"
    block(shell)
    shell.step(shell.exited("web", reason))
    assert shell.machine.entry("web") == e.ChildEntry(1, "web", state, "worker", exit=reason)


def test_an_overdue_query_is_answered_once_and_allows_for_exits_in_the_mailbox():
    shell = Scripted("web")
    block(shell)
    shell.step(shell.exited("web"))
    count = e.Call(1, CountChildren())
    which = e.Call(2, WhichChildren())
    shell.run(count, which, e.Overdue(count))
    assert shell.reply.active == 0
    assert shell.step(e.Overdue(which)) == [e.Reply(2, shell.machine.entries())]
    assert shell.step(e.Overdue(which)) == []


def test_an_overdue_query_does_not_take_a_living_stranger_for_a_dynamic_child():
    shell = Scripted("worker", strategy="simple_one_for_one")
    shell.step(e.Call(1, StartDynamic("first", b"")))
    query = e.Call(2, GetChildSpec("<99>"), pid_alive=True)
    shell.run(query, e.Overdue(query))
    assert shell.reply == e.RequestError("not_found")


def test_a_queued_child_awaits_the_blocker_before_it():
    shell = Scripted("cache", slow("db"), "web", "mail")
    assert shell.machine.awaited_siblings() == {3: ["db"], 4: ["db"]}
    assert shell.machine.must_wait("web")


def test_in_parallel_a_queued_child_awaits_only_its_unready_dependencies():
    web = WireChild("web", depends_on=("cache", "db"))
    shell = Scripted(slow("other"), "cache", slow("db"), web, parallel=True)
    assert shell.machine.awaited_siblings() == {4: ["db"]}
    assert not shell.machine.must_wait("web")


@pytest.mark.parametrize("returns", [False, True])
def test_a_stopped_child_is_upcoming_only_if_an_update_will_start_it(returns):
    shell = Scripted("web")
    assert shell.machine.upcoming("web").name == "web"
    for incoming in (e.Call(1, StopChild("web", returns=returns)), shell.exited("web")):
        shell.step(incoming)
        assert (shell.machine.upcoming("web") is not None) == returns


def test_a_dynamic_child_is_upcoming_under_its_label_while_it_starts():
    shell = Scripted("worker", strategy="simple_one_for_one")
    shell.step(e.Call(1, StartDynamic("first", b"")))
    assert shell.machine.upcoming("first").name == "first"
    assert shell.machine.upcoming("second") is None


def test_a_child_whose_retry_is_queued_is_upcoming():
    shell = Scripted(slow("web")).all_ready()
    shell.crash("web")
    shell.step(shell.failed("web"))
    assert shell.machine.upcoming("web").name == "web"
    assert shell.machine.pending_retry("web") is None


def test_a_group_is_stuck_after_a_give_up_but_not_during_a_backoff():
    options = {"strategy": "rest_for_one", "backoff": BACKOFF, "give_up": 60.0, "max_restarts": 2}
    shell = Scripted("cache", "db", "web", **options)
    for _ in range(2):
        shell.crash("db")
    assert stuck(shell, "cache", "db", "web") == []
    shell.end_pause()
    shell.crash("db")
    assert stuck(shell, "cache", "db", "web") == ["db", "web"]
    shell.ask(StopChild("web", returns=True))
    assert stuck(shell, "web") == []


@pytest.mark.parametrize("returns", [False, True])
def test_a_child_is_stuck_behind_a_stopped_one_that_no_update_will_start(returns):
    shell = Scripted(slow("db"), "web")
    assert stuck(shell, "db", "web") == []
    shell.ask(StopChild("db", returns=returns))
    assert stuck(shell, "db", "web") == ([] if returns else ["web"])


def test_a_child_that_restarts_on_its_own_is_not_stuck_behind_a_stopped_one():
    shell = Scripted("cache", slow("db"), "web", backoff=BACKOFF)
    shell.ask(TerminateChild("db"))
    for _ in range(2):
        shell.crash("cache")
    assert stuck(shell, "cache", "web") == ["web"]
    assert shell.ask(DeleteChild("db")) == ["+web", "started"]


def test_a_child_is_not_stuck_behind_one_that_waits_for_its_group():
    shell = Scripted(slow("db"), "web", "mail", strategy="rest_for_one").all_ready()
    shell.crash("db")
    shell.fail("db", counts=False)
    shell.ask(StopChild("mail", returns=True))
    shell.ask(e.StartAfter("web", ("mail",)))
    assert stuck(shell, "mail") == []


def test_a_child_behind_a_queued_one_awaits_the_first_blocker_and_is_not_stuck():
    shell = Scripted(slow("db"), "web", "mail")
    shell.ask(e.StartAfter("web", ("mail",)))
    assert shell.machine.awaited_siblings()[shell.key("mail")] == ["db"]
    assert stuck(shell, "mail") == []


def test_a_child_whose_update_gave_up_waiting_does_not_wait_for_itself():
    shell = Scripted(slow("db"), "web", "mail", strategy="rest_for_one").all_ready()
    for id in ("mail", "web"):
        shell.ask(StopChild(id, returns=True))
    shell.crash("db")
    shell.ask(e.StartAfter("", ("web",)))
    shell.ask(e.StartAfter("web", ("mail",)))

    shell.run(shell.ready("db"))

    assert all(entry.pid for entry in shell.machine.entries())


def test_a_child_is_not_stuck_behind_a_deleted_one():
    shell = Scripted(slow("db"), "web", strategy="rest_for_one").all_ready()
    shell.crash("db")
    for request in (TerminateChild("db"), TerminateChild("web"), DeleteChild("db")):
        shell.ask(request)
    block(shell)
    assert stuck(shell, "new") == []


def test_a_request_that_arrives_before_startup_keeps_the_machine_from_being_idle():
    shell = Shell("web")
    shell.step(e.Call(1, WhichChildren()))
    assert not shell.machine.idle


def test_a_child_behind_an_ordinary_start_is_not_shown_as_waiting():
    shell = Shell("db", "web")
    shell.step(e.Begin())
    assert not shell.machine.entry("web").waits


@pytest.mark.parametrize("web", [WireChild("web"), slow("web")])
def test_a_retry_stays_pending_during_an_update_until_the_child_starts(web):
    shell = Scripted(web, max_restarts=0).all_ready()
    shell.crash("web", excuse="alone")
    shell.ask(StopChild("web", returns=True))
    assert shell.machine.pending_retry("web") == shell.last(e.Delay).input
    shell.step(e.Call(1, e.StartAfter("", ("web",))))
    assert shell.machine.pending_retry("web") is None


def test_the_stop_of_an_update_does_not_overtake_a_final_stop():
    shell = Scripted("web")
    shell.step(e.Call(1, StopChild("web")))
    shell.step(e.Call(2, StopChild("web", returns=True)))
    assert shell.machine.upcoming("web") is None
