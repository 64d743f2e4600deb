"""The bad days of a tree with `production: true`, on a simulated clock."""

from __future__ import annotations

import json
from itertools import pairwise

import pytest

import otp
from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.reports import EssentialEnded, RestartDelayed
from otp.node.monitoring.alarm import alarm_of
from otp.spec import encode
from otp.spec.replicas import expanded
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore

OUTAGE_SECONDS = 120
RECOVERY_SECONDS = 11
GROUPS = ["rest_for_one", "one_for_all"]
PROBED = {"ready": {"log": "listening"}}


class Worker(otp.Actor):
    pass


class Account(otp.Durable):
    balance: int = 0


def program(id, **fields):
    return {"id": id, "command": ["true"], **fields}


def worker(id, **fields):
    return {"id": id, "start": f"{__name__}:Worker", **fields}


def group(id, *children, **fields):
    return {"id": id, "children": children, **fields}


class Shop(SimulatedNode):
    def __init__(self, tree):
        super().__init__(tree)
        self.releases.includes = lambda spec: True
        self.reports = []
        self.mailroom.report = self.reports.append
        self.starts = []

    def breaks(self, part, fault="start", *, uptime=0.2):
        """From now on, each process with `part` in its address fails to "start", or "crashes"."""

        def is_broken(process):
            if part not in process.address:
                return False
            self.starts.append(self.reactor.now())
            self.reactor.after(uptime, lambda: self.spawner.exit(process, CRASH))
            return fault == "start"

        self.spawner.is_broken = is_broken
        self.kill(part)

    def repair(self):
        self.spawner.is_broken = lambda process: False
        self.wait(RECOVERY_SECONDS)

    def kill(self, part):
        for process in self.processes:
            if part in process.address:
                self.spawner.exit(process, CRASH)

    def wait(self, seconds):
        end = self.reactor.after(seconds, ignore).at
        while self.reactor.now() < end:
            self.reactor.step()

    def ask(self, address, request):
        answers = []
        self.supervisors.request(address, request, answers.append)
        self.wait(1)
        assert answers, "the supervisor is blocked"

    def running(self):
        return {one.address: one.serial for one in self.processes if one.has_started}

    def pauses(self):
        return [one.seconds for one in self.reports if isinstance(one, RestartDelayed)]


@pytest.fixture
def load(tmp_path):
    def load(*children, **fields):
        file = tmp_path / "supervisors.yaml"
        file.write_text(json.dumps(group("shop", *children, **{"production": True, **fields})))
        return expanded(encode.tree(otp.load(file)))

    return load


# ---------------------------------------------------------------- crash loops


@pytest.mark.parametrize("fault", ["start", "crashes"])
def test_a_crash_loop_raises_alarms_but_never_pauses_for_long(load, fault):
    node = Shop(load(group("app", program("bad"))))
    began = node.reactor.now()
    node.breaks("bad", fault)

    node.wait(17)
    assert node.starts[0] - began < 0.1
    assert [alarm.path for alarm in map(alarm_of, node.reports) if alarm] == ["shop/app/bad"]

    node.wait(600)
    assert max(later - earlier for earlier, later in pairwise(node.starts)) < 10.5
    assert len([*filter(alarm_of, node.reports)]) >= 10


KINDS = {
    "replicas": program("bad", replicas=2),
    "pool": worker("bad", pool={"size": 2}),
    "per_key": worker("bad", per_key={}),
    "durable": worker("bad", durable={"dir": "data", "shards": 1}, start=f"{__name__}:Account"),
    "singleton": program("bad", singleton=True),
    "dynamic": group("bad", worker("one"), strategy="simple_one_for_one"),
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("fault", ["start", "crashes", "first start"])
def test_a_crash_loop_in_any_kind_of_child_disturbs_no_neighbour(load, kind, fault):
    node = Shop(load(program("before"), KINDS[kind], program("after")))

    def use():
        node.supervisors.start_key("bad", "key", ignore)
        if kind == "dynamic" and not node.supervisors.at("bad").entries():
            node.ask("bad", requests.StartDynamic("one", b""))
        node.wait(2)

    use()
    healthy = node.running()
    node.breaks("bad", fault.removeprefix("first "))
    if fault == "first start":
        node.ask("/", requests.StopChild("bad"))
        node.ask("/", requests.RestartChild("bad"))
    for _ in range(20):
        use()

    assert len(node.starts) > 6
    assert all(node.running()[id] == healthy[id] for id in ("before", "after"))
    node.repair()
    use()
    assert node.running().keys() == healthy.keys()


def test_a_replica_or_dynamic_child_in_a_crash_loop_disturbs_none_of_its_kind(load):
    jobs = group("jobs", worker("job"), strategy="simple_one_for_one")
    node = Shop(load(program("web", replicas=2), worker("pool", pool={"size": 2}), jobs))
    for label in "01":
        node.ask("jobs", requests.StartDynamic(label, b""))
    healthy = node.running()

    node.breaks("/1", "crashes")
    node.wait(OUTAGE_SECONDS)
    node.repair()

    assert node.running().keys() == healthy.keys()
    assert all(node.running()[id] == healthy[id] for id in ("web/0", "pool/0", "jobs/0"))


@pytest.mark.parametrize("fields", [{}, {"replicas": 2}])
@pytest.mark.parametrize("fault", ["start", "crashes"])
def test_the_crash_loop_of_an_essential_child_ends_the_node(load, fault, fields):
    node = Shop(load(group("app", program("main", essential=True, **fields))))
    node.breaks("main", fault)
    node.wait(17)
    assert any(isinstance(one, EssentialEnded) for one in node.reports)


@pytest.mark.parametrize("has_finished", [True, False])
def test_a_significant_child_ends_the_node(load, has_finished):
    main = program("main", significant=True, restart="transient")
    node = Shop(load(main, program("other"), auto_shutdown="any_significant"))
    if has_finished:
        node.spawner.exit(node.processes[0], NORMAL)
    else:
        node.breaks("main", "crashes")
    node.wait(17)
    assert node.supervisors.root is None


# ---------------------------------------------------------------- an outage of the database


@pytest.mark.parametrize("strategy", ["one_for_one", *GROUPS])
@pytest.mark.parametrize("probe", [{}, PROBED])
@pytest.mark.parametrize("is_stopped", [False, True])
def test_everything_returns_with_the_database(load, strategy, probe, is_stopped):
    app = group("app", program("migrate", ready="exit"), program("web", **probe))
    node = Shop(load(program("cache"), program("db", **probe), app, strategy=strategy))
    node.breaks("db")
    node.wait(OUTAGE_SECONDS)

    if is_stopped:
        node.ask("/", requests.StopChild("db"))
    node.repair()
    if is_stopped:
        node.ask("/", requests.RestartChild("db"))

    assert node.running().keys() == {"cache", "db", "app/web"}


def test_a_start_out_of_turn_starts_no_sibling(load):
    node = Shop(load(program("db"), program("web"), program("proxy"), strategy="rest_for_one"))
    node.breaks("db")
    node.wait(5)
    node.ask("/", requests.StopChild("db"))
    node.ask("/", requests.RestartChild("web"))
    assert node.running().keys() == {"web"}


@pytest.mark.parametrize("fields", [{}, {"replicas": 2}, {"pool": {"size": 2}}])
@pytest.mark.parametrize(
    "update", [requests.Deploy("x"), requests.Update("x", restart=(("web",),))]
)
def test_an_update_that_fails_in_an_outage_does_not_delay_the_recovery(load, update, fields):
    node = Shop(load(worker("web", **fields)))
    healthy = node.running()
    node.spawner.is_broken = lambda process: True
    node.run(update)

    node.wait(OUTAGE_SECONDS)
    node.repair()

    assert max(node.pauses(), default=0) <= 10
    assert node.running().keys() == healthy.keys()


# ---------------------------------------------------------------- a group that cannot start


def with_stuck_group(load, strategy, **fields):
    inner = group("inner", program("bad"), program("next"), strategy=strategy, give_up="wait 10s")
    node = Shop(load(program("other"), group("outer", program("first"), inner), **fields))
    assert node.run(requests.Deploy("first")).state == "done"
    node.releases.on_disk = "v3"
    node.spawner.is_broken = lambda one: one.spec.id == "bad" and one.release.name == "v2"
    node.updates.begin(requests.Update("again", restart=(("outer",),)))
    node.wait(30)
    assert node.running().keys() == {"other", "outer/first"}
    return node


@pytest.mark.parametrize("strategy", GROUPS)
@pytest.mark.parametrize("production", [True, False])
def test_only_this_line_keeps_supervising_above_a_stuck_group(load, strategy, production):
    node = with_stuck_group(load, strategy, production=production)
    node.kill("other")
    node.kill("first")
    node.wait(0.1)

    assert len(node.running()) == (2 if production else 0)
    assert node.info.has_ended == production
    node.repair()
    assert len(node.running()) == 4


@pytest.mark.parametrize("strategy", GROUPS)
@pytest.mark.parametrize("update", [requests.Deploy("repair"), requests.Rollback("back")])
def test_another_release_starts_a_stuck_group(load, strategy, update):
    node = with_stuck_group(load, strategy)
    assert node.run(update).state == "done"
    node.wait(1)
    assert len(node.running()) == 4


@pytest.mark.parametrize("strategy", GROUPS)
def test_a_stuck_group_can_be_stopped_and_started(load, strategy):
    node = with_stuck_group(load, strategy)
    node.ask("/", requests.StopChild("outer"))
    assert node.running().keys() == {"other"}

    node.ask("/", requests.RestartChild("outer"))
    node.supervisors.stop(node.supervisors.root)
    node.wait(1)
    assert not node.processes
