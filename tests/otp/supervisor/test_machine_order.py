"""The order of starts holds when crashes and requests interrupt them."""

from __future__ import annotations

import random

import pytest

from otp.core.messages import NORMAL
from otp.core.requests import DeleteChild, RestartChild, StopChild, TerminateChild
from otp.core.tree import HealthConfig, PerKeyConfig, PoolConfig, WireChild, WireSupervisor
from otp.supervisor import events as e
from tests.otp.supervisor.scripted import Scripted
from tests.otp.supervisor.test_machine import Shell
from tests.otp.supervisor.test_machine_ready import BACKOFF, slow

GIVES_UP = {"strategy": "rest_for_one", "max_restarts": 0, "give_up": 60.0}


def test_a_child_that_was_started_by_hand_returns_after_a_failed_restart_of_its_group():
    shell = Scripted(slow("db"), WireChild("job", autostart=False), strategy="rest_for_one")
    shell.run(shell.ready("db"))
    shell.ask(RestartChild("job"))
    shell.crash("db")
    assert shell.fail("db") == ["+db"]
    assert shell.run(shell.ready("db")) == ["+job"]


def test_a_group_restart_keeps_the_earlier_children_in_the_queue():
    shell = Scripted(slow("db"), "web", "mail", "job", strategy="rest_for_one")
    shell.ask(RestartChild("mail"))
    assert shell.crash("mail") == ["+mail"]
    assert shell.run(shell.ready("db")) == ["+web", "+job", "started"]


def test_an_unready_child_holds_back_only_the_children_after_it():
    shell = Scripted("cache", "mail", slow("db"), "web")
    shell.ask(StopChild("mail", returns=True))
    assert shell.ask(e.StartAfter("cache", ("mail",))) == ["+mail"]


def test_startup_waits_for_the_last_child_even_if_requests_no_longer_do():
    shell = Shell("db")
    shell.step(e.Begin())
    assert shell.step(e.StopWaiting(1)) == []
    assert shell.step(e.ProcessStarted(1, "<1>")) == [e.SupervisorStarted()]


def test_a_group_waits_for_a_child_even_if_requests_no_longer_do():
    shell = Scripted("db", "web", strategy="rest_for_one")
    shell.step(shell.exited("db"))
    shell.step(shell.exited("web"))
    assert shell.run(e.StopWaiting(1)) == []
    assert shell.run(shell.ready("db")) == ["+web"]


def called_off(**options):
    """Returns a group whose restart was called off, by a stop of `db` during its pause."""
    shell = Scripted(slow("db"), "web", "mail", **GIVES_UP, **options).all_ready()
    shell.crash("db")
    shell.ask(TerminateChild("db"))
    return shell


@pytest.mark.parametrize("production", [False, True])
def test_in_production_a_group_returns_when_its_stopped_child_is_ready_again(production):
    shell = called_off(production=production)
    assert shell.ask(RestartChild("db")) == ["+db"]
    assert shell.run(shell.ready("db")) == (["+web", "+mail"] if production else [])


def test_a_child_that_is_started_out_of_turn_does_not_bring_its_group_back():
    assert called_off(production=True).ask(RestartChild("web")) == ["+web"]


def test_a_sibling_that_was_stopped_by_request_does_not_return_with_its_group():
    shell = called_off()
    assert shell.machine.must_wait("web")
    shell.ask(TerminateChild("web"))
    assert not shell.machine.must_wait("web")
    assert shell.ask(e.ReplaceChild("db")) == ["+db"]
    assert shell.run(shell.ready("db")) == ["+mail"]


def test_a_group_waits_for_the_update_of_a_child_that_was_restarting_alone():
    shell = called_off(backoff=BACKOFF)
    shell.ask(RestartChild("db"))
    shell.run(shell.ready("db"))
    shell.crash("db", excuse="alone")
    assert shell.ask(e.ReplaceChild("db")) == ["+db"]
    assert shell.run(shell.ready("db")) == ["+web", "+mail"]


def test_a_group_restart_also_starts_a_sibling_that_was_stopped():
    shell = Scripted("db", "web", strategy="rest_for_one")
    shell.ask(TerminateChild("web"))
    assert shell.crash("db") == ["+db", "+web"]


@pytest.mark.parametrize("autostart", [False, True])
def test_a_standby_with_autostart_waits_for_the_restart_of_its_group(autostart):
    shell = Scripted(slow("db"), WireChild("job", autostart=autostart), strategy="rest_for_one")
    shell.run(shell.ready("db"))
    shell.ask(TerminateChild("job"))
    shell.machine.set_standby("job", True)
    shell.crash("db")
    assert shell.machine.is_standby("job") != autostart


def test_a_child_waits_for_a_dependency_that_has_crashed_meanwhile():
    web = WireChild("web", depends_on=("cache", "db"))
    shell = Scripted("cache", slow("db"), web, parallel=True, backoff=BACKOFF)
    for _ in range(2):
        shell.crash("cache")
    assert shell.run(shell.ready("db")) == ["delayed"]
    assert shell.machine.entry("web").waits
    assert shell.end_pause() == ["+cache", "+web", "started"]


def test_a_child_that_restarts_alone_does_not_hold_back_the_queue():
    shell = Scripted(slow("cache"), slow("db"), "web")
    shell.run(shell.ready("cache"))
    shell.crash("cache")
    assert shell.run(shell.ready("db")) == ["+web", "started"]


def test_startup_keeps_waiting_for_a_child_that_an_update_has_stopped():
    shell = Scripted(slow("db"))
    assert "started" not in shell.ask(StopChild("db", returns=True))


def test_without_give_up_a_failed_restart_does_not_count_as_a_delay():
    shell = Scripted(slow("db"), slow("web"), strategy="rest_for_one", backoff=BACKOFF)
    shell.run(shell.ready("db"))
    shell.crash("db")
    assert shell.fail("db") == []


@pytest.mark.parametrize(("second", "gives_up"), [("web", False), ("cache", True)])
def test_a_crash_counts_unless_a_deferred_restart_includes_the_child(second, gives_up):
    shell = Scripted("cache", "db", "web", "mail", strategy="rest_for_one", max_restarts=1)
    shell.step(e.Call(1, StopChild("mail")))
    shell.crash("db")
    shell.crash(second)
    assert shell.machine.stopping == gives_up


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_deferred_restart_that_was_called_off_covers_no_crash(is_deleted):
    shell = Scripted("db", "web", "mail", strategy="rest_for_one", max_restarts=1)
    shell.step(e.Call(1, StopChild("mail")))
    shell.crash("db")
    shell.ask(TerminateChild("db"))
    if is_deleted:
        shell.ask(DeleteChild("db"))
    shell.crash("web")
    assert shell.machine.stopping


def test_a_significant_child_counts_while_it_waits_for_its_start():
    first, last = (WireChild(id, restart="transient", significant=True) for id in "ab")
    shell = Scripted(first, slow("db"), last, auto_shutdown="all_significant")
    assert shell.crash("a", NORMAL) == []


def test_a_child_that_an_update_hands_back_still_waits_for_its_group():
    shell = called_off()
    assert shell.call(e.ReplaceChild("web")) == e.RequestError("waiting")
    assert shell.ask(e.StartAfter("", ("web",))) == []


def test_a_child_that_an_update_hands_back_starts_even_if_others_were_waiting_for_it():
    shell = Scripted(slow("db"), slow("web"), "mail", give_up=60.0)
    shell.run(shell.ready("db"))
    for id in ("web", "db"):
        shell.ask(StopChild(id, returns=True))
    shell.ask(e.ReplaceChild("db"))
    shell.fail("db")
    assert shell.ask(e.StartAfter("db", ("web",))) == []
    assert shell.run(shell.ready("db")) == ["+web"]
    assert shell.run(shell.ready("web")) == ["+mail", "started"]


def test_a_child_that_an_update_hands_back_still_sits_out_its_pause():
    shell = Scripted(slow("db"), "web", max_restarts=0, give_up=60.0)
    shell.fail("db")
    shell.ask(StopChild("db", returns=True))
    assert shell.ask(e.StartAfter("", ("db",))) == []
    assert shell.end_pause() == ["+db"]


def is_starting(shell, id):
    entry = shell.machine.entry(id)
    return entry.state == "running" and entry.pid is None


def disturb(shell, chance):
    id = chance.choice("abc")
    if chance.random() < 0.4:
        replace = e.ReplaceChild(id, if_failed=chance.choice(["fail", "resume"]))
        shell.ask(chance.choice([replace, StopChild(id, returns=True), e.StartAfter("", (id,))]))
    elif is_starting(shell, id):
        shell.run(shell.ready(id) if chance.random() < 0.7 else shell.failed(id))
    elif shell.machine.entry(id).pid:
        shell.crash(id)


@pytest.mark.parametrize("strategy", ["one_for_one", "rest_for_one", "one_for_all"])
def test_all_children_run_in_the_end_once_an_update_has_handed_them_back(strategy):
    for seed in range(200):
        chance = random.Random(seed)
        limits = {"max_restarts": chance.choice([0, 9]), "give_up": 60.0}
        shell = Scripted(*map(slow, "abc"), strategy=strategy, **limits)
        for _ in range(12):
            disturb(shell, chance)

        # The pauses end first, since a retry can interrupt a trial and return it to the update.
        shell.run(*(effect.input for effect in shell.effects if isinstance(effect, e.Delay)))
        shell.ask(e.StartAfter("", tuple("abc")))
        for id in "abc":
            if is_starting(shell, id):
                shell.run(shell.ready(id))

        assert all(entry.pid for entry in shell.machine.entries()), f"seed {seed}"


def test_a_child_that_an_update_hands_back_is_not_started_beside_its_old_process():
    shell = Scripted("web")
    shell.step(e.Call(1, StopChild("web", returns=True)))
    assert shell.ask(e.StartAfter("", ("web",))) == []


@pytest.mark.parametrize(
    ("child", "options", "blocks"),
    [
        (WireChild("a"), {"pool": PoolConfig(1, "")}, False),
        (WireChild("a"), {"per_key": PerKeyConfig(60.0, 1)}, False),
        (WireChild("a", health=HealthConfig()), {}, True),
        (WireSupervisor("a", (slow("db"),)), {}, False),
        (WireSupervisor("a", (slow("db", autostart=False), WireChild("web"))), {}, True),
    ],
)
def test_a_start_blocks_the_supervisor_unless_it_may_be_slow(child, options, blocks):
    shell = Shell(child, **options)
    shell.step(e.Begin())
    assert shell.machine.idle != blocks


def test_the_update_of_a_given_up_child_brings_back_the_siblings_that_ran():
    shell = Scripted(slow("db"), "web", "mail", **GIVES_UP).all_ready()
    shell.ask(TerminateChild("web"))
    shell.crash("db")
    assert shell.ask(e.ReplaceChild("db")) == ["+db"]
    assert shell.run(shell.ready("db")) == ["+mail"]


def test_the_update_of_a_child_that_pauses_alone_does_not_hold_back_the_queue():
    shell = Scripted(slow("cache"), slow("db"), "web", max_restarts=0, give_up=60.0)
    shell.run(shell.ready("cache"))
    shell.crash("cache")
    assert shell.ask(e.ReplaceChild("cache")) == ["+cache"]
    assert shell.run(shell.ready("db")) == ["+web", "started"]


def test_an_update_does_not_hold_back_a_group_that_is_already_starting():
    shell = Scripted(slow("cache"), slow("db"), "web", strategy="rest_for_one").all_ready()
    shell.crash("db")
    assert shell.ask(e.ReplaceChild("cache")) == ["-cache", "+cache"]
    assert shell.run(shell.ready("db")) == ["+web"]


@pytest.mark.parametrize("autostart", [False, True])
def test_a_child_that_is_queued_or_runs_only_on_request_brings_no_group_back(autostart):
    job = WireChild("job", autostart=autostart)
    shell = Scripted(slow("cache"), job, "db", "web", production=True, **GIVES_UP)
    shell.ask(RestartChild("db"))
    shell.crash("db")
    shell.ask(TerminateChild("db"))
    shell.ask(DeleteChild("db"))
    assert shell.ask(RestartChild("job")) == ["+job"]
    assert "+web" not in shell.run(shell.ready("cache"))


def test_a_child_that_was_ready_delays_startup_when_it_is_given_up():
    shell = Scripted("db", slow("web"), **GIVES_UP)
    assert shell.crash("db") == ["-web", "delayed"]


def test_a_standby_that_never_restarts_stays_a_standby_when_its_group_stops():
    shell = Scripted("db", slow("job", restart="never"), **GIVES_UP)
    shell.run(e.ProcessIgnored(shell.key("job"), standby=True))
    shell.crash("db")
    assert shell.machine.is_standby("job")


def test_in_parallel_startup_does_not_wait_for_a_restart_that_no_queued_child_needs():
    shell = Scripted(slow("cache"), slow("db"), parallel=True)
    shell.run(shell.ready("cache"))
    shell.crash("cache")
    assert shell.run(shell.ready("db")) == ["started"]


def test_a_failed_update_that_hands_back_no_children_does_not_hold_back_startup():
    shell = Scripted(slow("cache"), slow("db"))
    shell.run(shell.ready("cache"))
    shell.ask(e.ReplaceChild("cache", if_failed="stay"))
    shell.fail("cache")
    shell.ask(e.StartAfter("cache", ()))
    assert shell.run(shell.ready("db")) == ["started"]


@pytest.mark.parametrize("strategy", ["one_for_one", "rest_for_one", "one_for_all"])
def test_a_child_without_autostart_restarts_after_its_own_crash(strategy):
    shell = Scripted(WireChild("job", autostart=False), "web", strategy=strategy)
    shell.ask(RestartChild("job"))
    assert "+job" in shell.crash("job")


def test_a_parallel_start_still_awaits_the_others_when_it_stops_waiting_for_one():
    shell = Scripted(WireSupervisor("jobs"), WireSupervisor("web"), parallel=True)
    assert shell.run(e.StopWaiting(shell.key("jobs"))) == []
    assert shell.run(shell.ready("jobs")) == []
    assert shell.run(shell.ready("web")) == ["started"]
