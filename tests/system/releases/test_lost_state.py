"""A deploy loses no state of a worker with hooks, unless the user accepts that."""

import os
import signal
from types import SimpleNamespace

import pytest

import otp
from otp.core.requests import CancelUpdate
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.swapped import Add, Log, Read
from tests.system.releases.test_deploys import next_tree
from tests.system.releases.test_swaps import (
    NO_HAND_OVER,
    NO_TAKE_OVER,
    begin,
    child,
    finish,
    load,
    paused,
    run,
    write,
)

NO_HOOKS = "\ndel Log.on_take_over\n"
QUEUE = """
import time


class Queue(otp.Actor):
    def __init__(self):
        self.jobs = ["first"]
        self.ticks = 0
        self.is_spoiled = False

    async def on_start(self):
        self.otp.spawn(self._work())

    async def _work(self):
        job = self.jobs.pop()
        try:
            while True:
                await asyncio.sleep(0.01)
                self.ticks += 1
        finally:
            self.jobs.append(job)

    def spoil(self, is_spoiled):
        self.is_spoiled = is_spoiled

    def read(self):
        return {"ticks": self.ticks, "returned": self.returned}

    async def on_hand_over(self):
        return threading.Lock() if self.is_spoiled else (list(self.jobs), time.time())

    def on_take_over(self, state):
        self.returned = state[0]

    returned = None


class Giver(Log):
    def on_hand_over(self):
        items, self.items = self.items, {}
        return items, self.extra


class AsyncGiver(Giver):
    async def on_start(self):
        pass


class BusyGiver(Giver):
    async def on_start(self):
        self.otp.spawn(asyncio.Event().wait())


class Hanging(Log):
    async def on_hand_over(self):
        await asyncio.Event().wait()
"""


def start(project, more, *children):
    write(project, more)
    return project.run(*children, max_restarts=10)


def test_a_state_that_cannot_be_pickled_fails_the_deploy_until_it_is_discarded(project):
    log = run(project, child("first"), child("log")).ref(Log, "log")
    project.node.call("first", Add("me", 1))
    pid = log.add("me", 1)
    log.spoil()
    write(project)

    refused = project.otp("deploy", "--force")

    assert refused.returncode == 1
    assert "shop/log would lose its state: the result of on_hand_over cannot be" in refused.stderr
    assert "--discard-state" in refused.stderr
    assert log.add("me", 2) == pid
    assert log.read("me") == [1, 2]

    accepted = project.otp("deploy", "--discard-state")

    assert accepted.returncode == 0
    assert "shop/log lost its state" in accepted.stderr
    assert log.read("me") == []
    assert project.node.call("first", Read("me")) == [1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("fields", "to"),
    [
        ({"start": "shop:Server"}, "one"),
        ({"start": "shop:AsyncLog"}, "one"),
        ({"pool": {"size": 2, "hash_by": "who"}}, "one"),
        ({"per_key": {}}, otp.Via("one", "key")),
    ],
)
def test_a_worker_whose_hook_raises_goes_on_and_misses_no_message(project, fields, to):
    broken = NO_HAND_OVER + "Server.on_hand_over = Log.on_hand_over\n"
    node = start(project, broken, child("one", **fields))
    pid = node.call(to, Add("me", -1))

    with load(node, {"me": to}) as sent:
        for _ in range(2):
            failed = finish(project, begin(project), "failed")
            assert "would lose its state: on_hand_over raised ZeroDivisionError" in failed.problem

    assert node.call(to, Read("me")) == list(range(-1, sent["me"]))
    assert node.call(to, Add("me", 0)) == pid


@pytest.mark.long
def test_a_lane_stays_with_a_worker_that_goes_on(project):
    node = start(project, "\nServer.on_hand_over = lambda self: 1 / 0\n", child("one", "Server"))
    with node.lane("one") as lane:
        over_lane = SimpleNamespace(
            cast=lambda to, message: lane.cast(message),
            call=lambda to, request, timeout: lane.call(request, timeout=timeout),
        )
        with load(over_lane, {"me": "one"}) as sent:
            finish(project, begin(project), "failed")

        assert lane.call(Read("me")) == list(range(sent["me"]))


@pytest.mark.long
def test_background_tasks_outlive_a_refusal_and_their_cleanup_reaches_the_state(project):
    start(project, QUEUE, child("queue", "Queue"))
    queue = project.actor("queue")
    queue.spoil(is_spoiled=True)

    finish(project, begin(project, QUEUE), "failed")

    ticks = queue.read()["ticks"]
    eventually(lambda: queue.read()["ticks"] > ticks, within=PATIENCE_SECONDS)

    queue.spoil(is_spoiled=False)
    assert not finish(project, begin(project, QUEUE)).deploy.warnings
    assert queue.read()["returned"] == ["first"]


@pytest.mark.long
@pytest.mark.parametrize("cls", ["Giver", "AsyncGiver"])
def test_a_hook_that_empties_its_actor_loses_nothing(project, cls):
    node = start(project, QUEUE, child("one", cls))
    node.call("one", Add("me", 1))

    finish(project, begin(project, QUEUE))

    assert node.call("one", Read("me")) == [1]


@pytest.mark.long
def test_with_background_tasks_such_a_hook_fails_the_deploy_and_loses_nothing(project):
    node = start(project, QUEUE, child("one", "BusyGiver"))
    node.call("one", Add("me", 1))

    assert "empties a worker" in finish(project, begin(project, QUEUE), "failed").problem
    assert node.call("one", Read("me")) == [1]

    assert not finish(project, begin(project, QUEUE, discard_state=True)).deploy.warnings
    assert node.call("one", Read("me")) == [1]


@pytest.mark.long
def test_a_cancellation_during_the_hook_lets_the_worker_go_on(project):
    node = run(project, child("log"))
    pid = node.call("log", Add("me", 1))

    with paused(project, "hand_over") as waiting:
        info = begin(project)
        assert waiting() == pid
        project.ask(CancelUpdate(info.id))
        finish(project, info, "cancelled")

    assert node.call("log", Add("me", 2)) == pid
    finish(project, begin(project))
    assert node.call("log", Read("me")) == [1, 2]


@pytest.mark.long
def test_an_actor_whose_hook_awaits_for_ever_serves_again(project):
    node = start(project, QUEUE, child("one", "Hanging", shutdown=1))
    pid = node.call("one", Add("me", 1))

    failed = finish(project, begin(project, QUEUE), "failed")

    assert "on_hand_over has not finished" in failed.problem
    assert node.call("one", Add("me", 2)) == pid


@pytest.mark.long
def test_a_crash_in_the_hook_is_no_success(project):
    start(project, "\nLog.on_hand_over = lambda self: os._exit(1)\n", child("log"))

    failed = finish(project, begin(project), "failed")

    assert "shop/log lost its state: it exited before" in failed.problem


@pytest.mark.long
def test_a_crash_during_the_trial_is_reported_as_a_loss(project):
    node = run(project, child("log", update={"stable_for": PATIENCE_SECONDS}))

    info = project.wait(begin(project), "trial")
    os.kill(node.call("log", Add("me", 1)), signal.SIGKILL)

    [warning] = finish(project, info, "failed").deploy.warnings
    assert warning == "shop/log lost its state: it crashed with the new code"


@pytest.mark.long
def test_a_new_class_or_tree_that_cannot_take_the_state_changes_nothing(project):
    node = run(project, child("log"))
    pid = node.call("log", Add("me", 1))

    write(project, NO_HOOKS)
    for dry_run in (True, False):
        with pytest.raises(otp.OtpError, match=r"does not define both.*nothing was changed"):
            node.deploy(dry_run=dry_run)

    write(project)
    for new, cause in [
        (child("log", "Plain"), "does not define both"),
        (child("log", pool={"size": 2}), "restart as a whole"),
        (child("renamed"), "under another path"),
    ]:
        failed = project.deploy(tree=next_tree(project, new, max_restarts=10))
        assert cause in failed.problem
    assert node.call("log", Add("me", 2)) == pid

    project.tree(child("log", pool={"size": 2}), max_restarts=10)
    assert any("shop/log lost its state" in note for note in node.deploy(discard_state=True).notes)
    assert project.deploy(tree=next_tree(project, child("other", "Plain"))).state == "done"


@pytest.mark.long
def test_a_key_that_starts_after_the_check_gets_its_state_back(project):
    slow = "\nPlain.__init__ = lambda self: pause('start')\n"
    node = run(project, child("first", "Plain"), child("rooms", per_key={}))
    room = otp.Via("rooms", "late")

    with paused(project, "start") as waiting:
        info = begin(project, slow + NO_HOOKS)
        waiting()
        node.call(room, Add("me", 1))

    assert "does not define both" in finish(project, info, "failed").problem
    assert node.call(room, Read("me")) == [1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ("", NO_HAND_OVER, "on_hand_over raised"),
        (NO_HOOKS, "", "does not define both"),
        (NO_TAKE_OVER, "", "did not take it: ZeroDivisionError"),
    ],
)
def test_a_rollback_reports_a_loss_but_is_not_blocked(project, old, new, cause):
    start(project, old, child("log"))
    finish(project, begin(project, new))

    back = project.rollback()

    assert back.state == "done", back.problem
    [warning] = back.deploy.warnings
    assert "shop/log lost its state" in warning
    assert cause in warning
