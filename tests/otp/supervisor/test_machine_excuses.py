"""Failures that do not count, because an update is to blame or is replacing the code."""

from __future__ import annotations

import pytest

from otp.core.messages import NORMAL
from otp.core.tree import Backoff, WireChild
from otp.supervisor import events as e
from otp.supervisor.machine import NO_RESOURCES_SECONDS
from otp.supervisor.restart_rules import RESUMING
from tests.otp.supervisor.scripted import Scripted
from tests.otp.supervisor.test_machine_ready import slow

EXCUSE = "with_siblings"


def test_an_excused_crash_leaves_the_restart_limit_alone():
    shell = Scripted("web", max_restarts=1)
    assert shell.crash("web", excuse=EXCUSE) == ["+web"]
    assert shell.crash("web") == ["+web"]
    assert shell.crash("web") == ["exited"]


def test_beyond_the_limit_an_excused_child_restarts_alone_with_growing_pauses():
    shell = Scripted("db", "web", strategy="one_for_all", max_restarts=1)
    assert shell.crash("db", excuse=EXCUSE) == ["-web", "+db", "+web"]
    for _ in range(3):
        assert shell.crash("db", excuse=EXCUSE) == []
        assert shell.end_pause() == ["+db"]
    assert shell.pauses == [1, 2, 4]


def test_a_child_that_is_excused_alone_restarts_at_once_without_its_group():
    shell = Scripted("db", "web", strategy="one_for_all")
    assert shell.crash("db", excuse="alone") == ["+db"]
    assert shell.reports[-1] == ("child_started", "db", True)


@pytest.mark.parametrize(("max_restarts", "pauses"), [(100, [3, 6]), (0, [3, 6, 12])])
def test_an_excused_child_keeps_its_own_backoff(max_restarts, pauses):
    web = WireChild("web", backoff=Backoff(initial=3.0, max=30.0))
    shell = Scripted(web, max_restarts=max_restarts)
    for _ in range(3):
        if not shell.crash("web", excuse=EXCUSE):
            shell.end_pause()
    assert shell.pauses == pauses
    assert not shell.last(e.Delay).gave_up


def test_the_pauses_of_an_excused_child_begin_again_after_a_stable_run():
    shell = Scripted("web", max_restarts=0)
    for uptime in (0, 0, RESUMING.stable_after):
        shell.now += uptime
        shell.crash("web", excuse=EXCUSE)
        shell.end_pause()
    assert shell.pauses == [1, 2, 1]


@pytest.mark.parametrize(("give_up", "pauses"), [(0.0, [1]), (60.0, [])])
@pytest.mark.parametrize("restart", ["permanent", "transient"])
def test_an_excused_first_start_pauses_where_the_supervisor_would_exit(restart, give_up, pauses):
    shell = Scripted(slow("web", restart=restart), give_up=give_up)
    shell.fail("web", excuse=EXCUSE)
    assert shell.pauses == pauses and not shell.machine.exited


@pytest.mark.parametrize(("restart", "no_resources"), [("never", False), ("permanent", True)])
def test_no_excuse_covers_a_child_that_runs_once_or_a_lack_of_resources(restart, no_resources):
    shell = Scripted(slow("web", restart=restart))
    assert shell.fail("web", excuse=EXCUSE, no_resources=no_resources) == ["exited child:web"]


def test_an_excused_restart_that_fails_is_retried_before_its_group_starts():
    shell = Scripted(slow("db"), "web", strategy="rest_for_one").all_ready()
    shell.crash("db")
    assert shell.fail("db", excuse=EXCUSE) == ["+db"]
    assert shell.run(shell.ready("db")) == ["+web"]


@pytest.mark.parametrize(("excuse", "pause"), [("", NO_RESOURCES_SECONDS), (EXCUSE, 1)])
def test_a_failed_restart_that_does_not_count_is_retried_after_a_pause(excuse, pause):
    shell = Scripted(slow("web"), max_restarts=1).all_ready()
    shell.crash("web")
    assert shell.fail("web", counts=False, excuse=excuse) == []
    assert shell.pauses == [pause] and not shell.last(e.Delay).gave_up
    assert shell.end_pause() == ["+web"]


def test_an_exit_that_does_not_count_still_follows_the_restart_type():
    shell = Scripted(WireChild("web", restart="transient"), max_restarts=0)
    assert shell.crash("web", counts=False) == ["+web"]
    assert shell.reports[-2] == ("child_exited", "web", True)
    assert shell.crash("web", NORMAL, counts=False) == []


def test_a_child_without_a_group_is_not_excused_for_its_next_failed_start():
    shell = Scripted(slow("web"), max_restarts=0).all_ready()
    shell.crash("web", excuse=EXCUSE)
    shell.end_pause()
    assert shell.fail("web") == ["exited"]


@pytest.mark.parametrize("max_restarts", [100, 0], ids=["at_once", "after_a_pause"])
def test_a_child_that_restarts_alone_is_not_given_up(max_restarts):
    shell = Scripted("db", "web", strategy="one_for_all", max_restarts=max_restarts)
    db = shell.machine.entry("db")
    shell.step(e.ProcessExited(db.key, db.pid, NORMAL, excuse="alone"))
    assert shell.machine.pending_retry("db") is not None
    assert not shell.machine.is_stuck(shell.machine.upcoming("db"))


def test_a_child_that_resumes_after_a_failed_update_may_use_the_reserved_descriptors():
    shell = Scripted(slow("web")).all_ready()
    shell.ask(e.ReplaceChild("web", if_failed="resume"))
    shell.fail("web")
    assert shell.end_pause() == ["+web"]
    assert shell.last(e.StartProcess).restart
