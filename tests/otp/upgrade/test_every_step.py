"""Whatever happens to a program during a simulated upgrade has its usual outcome."""

from signal import SIGTERM

import pytest
from msgspec.structs import replace

from otp.core.requests import AwaitUpgrade
from otp.core.tree import HealthConfig, WireChild, WireProbe, WireSupervisor
from otp.supervisor.supervisor import SupervisorRunner
from otp.upgrade.exits import ExitTimes
from otp.upgrade.upgrader import Upgrader
from tests.otp.upgrade.every_step import (
    LIVE,
    MEMORY_MAX,
    READY,
    RUN_TIMEOUT,
    UPTIME_SECONDS,
    faults_of,
    run,
)
from tests.otp.upgrade.simulated import CRASHED, Machine, simulating

WORKER = WireChild("worker", kind="server")


def program(id, **fields):
    return WireChild(id, kind="program", command=(id,), **fields)


def shop(*children, **fields):
    return WireSupervisor("shop", children, **fields)


QUEUES = shop(program("db"), WORKER, program("a", recycle=True), program("b", recycle=True))
CHAIN = program("db", health=READY), program("app", health=READY), WORKER, program("web")
GROUP = WireSupervisor("jobs", (program("mailer"),))
PAIR = shop(program("a"), program("b"), WORKER)
JOB = program("job", restart="never", run_timeout=RUN_TIMEOUT)
GUARDED = program("db", health=LIVE, memory_max=MEMORY_MAX)
TOGETHER = shop(GUARDED, program("app"), WORKER, JOB, strategy="one_for_all")
NESTED = shop(WireSupervisor("g", (program("app"), GUARDED), strategy="one_for_all"), WORKER)
TRANSIENT = program("db", restart="transient", health=READY)
JOB_GROUP = WireSupervisor("g", (replace(JOB, health=READY), WORKER), strategy="one_for_all")
UNDONE = "undone, since a worker crashes"
NO_START = "undone, since a worker does not start"


@pytest.mark.parametrize(
    ("tree", "event", "course"),
    [
        (QUEUES, "all runs finish", "success"),
        (QUEUES, "a exits with 0", "in place, and a worker crashes"),
        (shop(*CHAIN, strategy="rest_for_one"), "db crashes", "success"),
        (
            shop(program("db"), program("app"), WORKER, strategy="rest_for_one"),
            "db crashes",
            "undone, since a worker does not start",
        ),
        (shop(*CHAIN, retries=True), "db fails to restart", "success"),
        (shop(GROUP, WORKER), "jobs/mailer is terminated", "undone, since a worker does not start"),
        (shop(GROUP, WORKER), "jobs/mailer is terminated by a worker", "success"),
        (shop(*CHAIN, retries=True), "db never gets ready again", "success"),
        (TOGETHER, "db violates its liveness probe", "success"),
        (TOGETHER, "db violates memory_max", UNDONE),
        (TOGETHER, "db violates memory_max by far", "success"),
        (NESTED, "g/app crashes as g/db grows", NO_START),
        (TOGETHER, "app crashes", NO_START),
        (TOGETHER, "app crashes", UNDONE),
        (shop(*CHAIN, strategy="rest_for_one"), "db and web crash", "success"),
        (shop(replace(JOB, essential=True), WORKER), "job violates run_timeout", UNDONE),
        (
            shop(WireSupervisor("g", (program("db", essential=True),)), WORKER),
            "g/db crashes",
            UNDONE,
        ),
        (shop(program("db"), replace(WORKER, essential=True)), "db crashes", UNDONE),
        (shop(JOB_GROUP, WORKER), "g/job exits with 0", UNDONE),
        (shop(TRANSIENT, *CHAIN[1:], strategy="one_for_all", give_up=2.0), "db crashes", NO_START),
        (PAIR, "a and b crash", "success"),
        (PAIR, "b and later a crash", "success"),
    ],
)
def test_an_event_has_its_usual_outcome_at_each_step(tree, event, course):
    runs, faults = faults_of(tree, [(event, course)])

    assert runs > 5
    assert faults == []


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 5))
@pytest.mark.sampled(4)
def test_a_sample_of_seeded_trees(seed):
    assert run(seed, cases_max=12)[1] == []


def test_the_judge_sees_a_planted_fault(monkeypatch):
    monkeypatch.setattr(Upgrader, "age_of", lambda *_: 0.0)

    (fault,) = faults_of(QUEUES, [("all runs finish", "success")])[1]

    assert "'node': 'exited'" in fault


@pytest.mark.parametrize(
    ("owner", "method", "tree", "event", "course"),
    [
        (ExitTimes, "watch", PAIR, "b and later a crash", "success"),
        (Upgrader, "_note_restart", TOGETHER, "app crashes", UNDONE),
        (Upgrader, "_record_restarts", TOGETHER, "app crashes", UNDONE),
        (SupervisorRunner, "awaits_exit", NESTED, "g/app crashes as g/db grows", NO_START),
    ],
)
def test_the_judge_sees_a_step_that_is_left_out(monkeypatch, owner, method, tree, event, course):
    monkeypatch.setattr(owner, method, lambda *_: None)

    assert faults_of(tree, [(event, course)])[1]


def test_a_crash_within_retry_within_is_retried_after_a_slow_upgrade():
    with simulating() as boot:
        machine = boot(shop(program("job", restart="never", retry_within=5.0), WORKER))
        before = machine.programs()
        machine.leave_seconds = 10.0
        machine.upgrade(may_return=True)
        machine.run_until(lambda: machine.is_upgrading)

        machine.exit(before["job"], CRASHED)
        machine.settle()

        assert machine.programs()["job"] != before["job"]


@pytest.mark.parametrize("strategy", ["one_for_all", "rest_for_one"])
def test_an_essential_job_that_ends_before_a_crash_in_its_group_ends_the_node(strategy):
    job = program("job", restart="never", essential=True)
    with simulating() as boot:
        machine = boot(shop(program("db"), job, replace(WORKER, shutdown=30.0), strategy=strategy))
        before = machine.programs()
        machine.leave_seconds = 12.0
        machine.upgrade(may_return=True)
        machine.run_until(lambda: machine.is_upgrading)

        machine.exit(before["job"], 0)
        machine.wait(9.0)
        machine.exit(before["db"], CRASHED)
        machine.settle()

        assert machine.exit_code == 0
        assert [one.address for one in machine.processes.values()].count("job") == 1


def test_the_previous_release_restarts_a_program_that_obeyed_a_stop_for_its_limit(monkeypatch):
    exit = Machine.exit
    start = Machine.start
    monkeypatch.setattr(
        Machine, "exit", lambda self, pid, status: exit(self, pid, status * (status != SIGTERM))
    )
    monkeypatch.setattr(
        Machine, "start", lambda self, kept=None: start(self, kept and replace(kept, killed_for={}))
    )
    tree = shop(program("db", restart="transient", memory_max=MEMORY_MAX), WORKER)

    assert faults_of(tree, [("db violates memory_max", UNDONE)])[1] == []


def test_the_next_version_learns_why_a_program_was_killed():
    with simulating() as boot:
        machine = boot(shop(program("job", restart="never", memory_max=MEMORY_MAX), WORKER))
        machine.leave_seconds = 1.0
        machine.upgrade(may_return=True)
        machine.run_until(lambda: machine.is_upgrading)

        machine.processes[machine.programs()["job"]].memory = 2 * MEMORY_MAX
        machine.run_until(lambda: not machine.programs())
        assert machine.version == 1
        machine.settle()

        assert machine.node._supervisors.child("job").last_exit.startswith("killed: memory_max")


def test_a_running_probe_is_no_start_that_takes_too_long():
    always = HealthConfig(liveness=WireProbe("exec", command=("probe",), interval=1e-4))
    with simulating() as boot:
        machine = boot(shop(program("db", health=always), WORKER))
        machine.upgrade(may_return=True, timeout=1.205)  # it ends during the trial
        machine.run_until(lambda: machine.version == 2)

        results = machine.ask(AwaitUpgrade())
        machine.run_until(lambda: results)

        assert results[0].problem == ""


@pytest.mark.parametrize("fails", [False, True])
def test_a_program_between_two_runs_starts_in_the_new_version(fails):
    with simulating() as boot:
        machine = boot(shop(program("db"), program("queue", recycle=True, health=READY), WORKER))
        machine.wait(UPTIME_SECONDS)
        before = machine.programs()
        machine.exit(before["queue"], 0)
        machine.run_until(lambda: "queue" in machine.programs())

        answers = machine.upgrade(may_return=True)
        machine.run_until(lambda: machine.version == 2)
        machine.faults["queue"] = ["no start"] * 3 * fails
        machine.settle()

        assert answers == [None]
        assert machine.programs().keys() == before.keys()
        assert machine.programs()["db"] == before["db"]


@pytest.mark.parametrize(("limit", "is_retried"), [({}, False), ({"retries": True}, True)])
def test_without_a_way_back_a_crashed_worker_is_retried_only_where_that_is_safe(limit, is_retried):
    with simulating() as boot:
        machine = boot(shop(program("db"), WORKER, **limit))
        before = machine.programs()
        machine.worker_fault = "early crash"

        machine.upgrade(may_return=False)
        machine.settle()

        assert machine.programs() == before
        assert ("worker" in [one.address for one in machine.running()]) == is_retried


def test_a_stalled_disk_refuses_the_upgrade_while_the_node_supervises():
    with simulating() as boot:
        machine = boot(shop(program("db")))
        late = []
        machine.node._supervisors.releases.in_thread = lambda work, then: late.append(then)
        before = machine.programs()

        answers = machine.upgrade(may_return=True)
        machine.exit(before["db"], 0)
        machine.wait(1)
        assert machine.programs()["db"] != before["db"]
        machine.settle()
        late[0](None)

        (refusal,) = answers
        assert "could not read its sources within 20 s" in refusal.cause
        assert not machine.is_upgrading
