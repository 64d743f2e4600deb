"""The records of jobs, on simulated nodes."""

import itertools
import json
from functools import partial, reduce

import pytest
from msgspec.structs import replace

import otp
from otp.core import requests
from otp.core.messages import KILLED, NORMAL, SHUTDOWN, Reason
from otp.core.protocol.frames import NodeConfig
from otp.core.reports import RunSkipped
from otp.core.tree import AlertConfig, WireChild, WireSupervisor
from otp.core.views.jobs import JobInfo, JobRecord, RunRecord, merged
from otp.jobs.history import SAVE_RETRY_SECONDS
from otp.node.wiring import Parts
from otp.supervisor.state_file import StateFile
from otp.telemetry.exporter import ReportCounts, render_page
from otp.telemetry.health import Facts, assess, judge
from tests.otp.updates.simulated_node import CRASH, FakeMailroom, FakeReactor, FakeSpawner, ignore
from tests.simulation.cluster.machine import LEASE, Node
from tests.simulation.cluster.world import EPOCH, World

JOB = WireChild("backup", restart="never", autostart=False)
NIGHTLY = replace(JOB, schedule="0 2 * * *", timezone="UTC")


def shop(*children):
    return WireSupervisor("shop", children)


def pass_time(clock, seconds):
    is_over = []
    clock.after(seconds, partial(is_over.append, True))
    while not is_over:
        clock.step()


def warnings(get, now):
    facts = Facts(now, get(requests.NodeInfo()), jobs=get(requests.GetJobs()))
    return {warning.kind: warning.text for warning in judge(facts)}


class Single:
    """A node without a cluster, which starts at the time `at`."""

    def __init__(self, tree, at=EPOCH, alerts=None):
        self.clock = FakeReactor()
        self.now = lambda: at + self.clock.now()
        mailroom = FakeMailroom(self.clock)
        self.parts = Parts(
            NodeConfig("a", run_dir="", root=tree, authkey=b"", alerts=alerts),
            self.clock,
            mailroom,
            creation="c",
            new_spawner=partial(FakeSpawner, self.clock),
            new_mailroom=lambda *_: mailroom,
            jobs_file=StateFile("jobs", "a", "shop"),
            wall_clock=self.now,
        )
        self.parts.spawner.zygote_pid = 0
        self.parts.supervisors.start(tree)
        self.wait(0)

    def wait(self, seconds):
        pass_time(self.clock, seconds)

    def get(self, request):
        answers = []
        self.parts.handler.ask(request, answers.append)
        return answers[0]

    @property
    def job(self):
        return self.get(requests.GetJobs()).jobs[0]

    @property
    def warnings(self):
        return warnings(self.get, self.now())

    def run(self, reason=None, seconds=1):
        self.parts.handler.ask(requests.RestartChild("backup"), ignore, "/")
        self.wait(seconds)
        if reason is not None:
            self.parts.spawner.exit(self.parts.supervisors.child("backup").process, reason)

    def run_and_stop(self, reason=SHUTDOWN):
        self.run()
        process = self.parts.supervisors.child("backup").process
        self.parts.handler.ask(requests.TerminateChild("backup"), ignore, "/")
        self.parts.spawner.exit(process, reason)
        self.wait(1)


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    folder = tmp_path / "state"
    monkeypatch.setenv("OTP_RUNS_DIR", str(folder))
    return folder


def test_a_job_is_overdue_across_restarts_until_it_succeeds():
    tree = shop(replace(NIGHTLY, success_within=100))
    assert not Single(tree).warnings
    node = Single(tree, at=EPOCH + 99)
    assert not node.warnings
    node.wait(2)
    assert [*node.warnings] == ["overdue_job"] and node.job.overdue_since == EPOCH + 100
    node.run(NORMAL, seconds=4)
    assert not node.warnings
    good = node.job
    assert (good.result, good.node, good.seconds, good.last_success) == ("ok", "a", 4, EPOCH + 105)
    assert good.next_run % 86400 == 2 * 3600
    assert Single(tree, at=EPOCH + 204).job == good
    node.run(CRASH)
    later = Single(tree, at=EPOCH + 206).job
    assert (later.result, later.reason) == ("failed", "crash: injected")
    assert (later.last_success, later.overdue_since) == (EPOCH + 105, EPOCH + 205)


def test_a_run_is_lost_with_its_node():
    tree = shop(replace(JOB, success_within=100))
    node = Single(tree)
    node.run(seconds=3)
    assert (node.job.result, node.job.seconds) == ("running", 3)
    assert Single(tree).job.result == "lost"


@pytest.mark.parametrize(
    ("success_within", "alerts"), [(1000, None), (0, AlertConfig())], ids=["field", "alerts"]
)
def test_a_failure_outlasts_restarts_until_a_run_succeeds(success_within, alerts):
    boot = partial(Single, shop(replace(NIGHTLY, success_within=success_within)), alerts=alerts)
    boot().run(CRASH)

    node = boot()
    assert node.warnings == {
        "failed_job": "its last run failed (crash: injected); see `otp logs shop/backup`. "
        "This ends with a run that succeeds, or with `otp jobs --dismiss shop/backup`"
    }

    node.run(SHUTDOWN)  # as in a reboot during the next run
    node = boot()
    assert "crash: injected" in node.warnings["failed_job"]

    node.run(NORMAL)
    assert not node.warnings
    assert not boot().warnings


def test_a_lost_run_has_failed_also_during_the_next_one():
    tree = shop(replace(JOB, success_within=100))
    Single(tree).run()

    node = Single(tree)
    assert "was lost" in node.warnings["failed_job"]

    node.run()
    assert "was lost" in node.warnings["failed_job"]


def test_a_stopped_run_is_no_failure_after_a_restart():
    tree = shop(replace(JOB, success_within=100))
    Single(tree).run(SHUTDOWN)
    assert not Single(tree).warnings


def test_a_stopped_run_is_no_success_even_if_it_exits_with_0():
    node = Single(shop(replace(JOB, success_within=100)))
    node.run()
    process = node.parts.supervisors.child("backup").process

    node.wait(90)
    node.parts.handler.ask(requests.TerminateChild("backup"), ignore, "/")
    node.parts.spawner.exit(process, NORMAL)
    node.wait(20)

    assert node.job.last_success is None
    assert "overdue_job" in node.warnings


def test_a_stop_ends_the_failure_of_a_server_that_is_started_by_hand():
    boot = partial(Single, shop(JOB), alerts=AlertConfig())
    boot().run(CRASH)
    node = boot()
    assert "failed_job" in node.warnings

    node.run_and_stop()

    assert not node.warnings
    assert not boot().warnings


@pytest.mark.parametrize("job", [NIGHTLY, replace(JOB, success_within=1000)])
@pytest.mark.parametrize("reason", [SHUTDOWN, KILLED])
def test_a_stop_does_not_end_the_failure_of_a_job_that_should_succeed(job, reason):
    boot = partial(Single, shop(replace(job, shutdown="brutal_kill")), alerts=AlertConfig())
    boot().run(CRASH)

    boot().run_and_stop(reason)

    assert "failed_job" in boot().warnings


IGNORED_ITS_SIGNAL = Reason("killed", "it did not exit within 5 s (shutdown)")


@pytest.mark.parametrize(
    ("job", "reason", "has_failed"),
    [
        (replace(JOB, shutdown="brutal_kill"), KILLED, False),
        (replace(NIGHTLY, shutdown="brutal_kill"), KILLED, False),
        (replace(NIGHTLY, shutdown="brutal_kill", success_within=1000), KILLED, False),
        (NIGHTLY, IGNORED_ITS_SIGNAL, False),
        (replace(NIGHTLY, success_within=1000), IGNORED_ITS_SIGNAL, True),
        (JOB, CRASH, True),
    ],
)
def test_which_stopped_runs_are_failures_after_a_restart(job, reason, has_failed):
    boot = partial(Single, shop(job), alerts=AlertConfig())

    boot().run_and_stop(reason)

    assert ("failed_job" in boot().warnings) == has_failed


def test_a_run_timeout_is_no_stop_on_request():
    boot = partial(Single, shop(replace(JOB, run_timeout=10)), alerts=AlertConfig())

    boot().run(seconds=12)

    assert "run_timeout" in boot().warnings["failed_job"]


@pytest.mark.parametrize("success_within", [0, 1000])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_dismissed_failure_stays_away_until_the_next_one(success_within, is_restarted):
    tree = shop(replace(NIGHTLY, success_within=success_within))
    boot = partial(Single, tree, alerts=AlertConfig())
    node = boot()
    node.run(NORMAL)
    node.run(CRASH)
    if is_restarted:
        node = boot()
    before = node.job

    node.get(requests.DismissFailure("backup"))

    assert not node.warnings
    assert node.job == before  # it is no success
    node = boot()
    assert not node.warnings
    node.run(CRASH)
    assert "failed_job" in boot().warnings


def test_a_dismissal_does_not_cover_the_run_in_progress():
    boot = partial(Single, shop(NIGHTLY), alerts=AlertConfig())
    node = boot()
    node.run(CRASH)
    node.run()

    node.get(requests.DismissFailure("backup"))
    assert not node.warnings

    node.parts.spawner.exit(node.parts.supervisors.child("backup").process, CRASH)
    assert "failed_job" in boot().warnings


@pytest.mark.long
def test_the_command_in_the_warning_ends_it(otp_main, otp_start):
    job = otp.ChildSpec("backup", command=["false"], schedule="0 3 1 1 *")
    node = otp_start(otp.Supervisor("shop", [job]))
    assert json.loads(otp_main("jobs", "--dismiss", "backup", "--json").stdout) == {"dismissed": []}
    with node.expect(otp.ChildExited, "shop/backup"):
        otp_main("start", "backup")
    (warning,) = json.loads(otp_main("status", "--json").stdout)["warnings"]

    _, *words = warning["text"].split("`")[-2].split()
    assert "shop/backup" in otp_main(*words).stdout

    assert otp_main("status", "--strict", "--jobs").returncode == 0
    assert "no process 'backups'" in otp_main("jobs", "--dismiss", "backups").stderr


@pytest.mark.long
def test_dismissing_a_supervisor_covers_its_jobs(otp_main, otp_start):
    job = otp.ChildSpec("backup", command=["false"], schedule="0 3 1 1 *")
    node = otp_start(otp.Supervisor("shop", [otp.Supervisor("jobs", [job])]))
    with node.expect(otp.ChildExited, "shop/jobs/backup"):
        otp_main("start", "jobs/backup")

    assert otp_main("jobs", "--dismiss", "").returncode == 2  # an unset variable is not the root

    answer = json.loads(otp_main("jobs", "--dismiss", "jobs", "--json").stdout)

    assert answer == {"dismissed": ["shop/jobs/backup"]}
    assert otp_main("status", "--strict").returncode == 0


def test_a_failure_outlasts_a_restart_of_its_supervisor():
    node = Single(shop(WireSupervisor("jobs", (JOB,))))
    ask = node.parts.handler.ask
    ask(requests.RestartChild("backup"), ignore, "jobs")
    node.wait(1)
    node.parts.spawner.exit(node.parts.supervisors.child("jobs/backup").process, CRASH)

    for request in (requests.TerminateChild("jobs"), requests.RestartChild("jobs")):
        ask(request, ignore, "/")
        node.wait(1)

    assert [*node.warnings] == ["failed_job"]


def test_a_success_in_the_far_future_does_not_silence_the_warning():
    tree = shop(replace(JOB, success_within=100))
    Single(tree, at=2 * EPOCH).run(NORMAL)
    node = Single(tree)
    assert "overdue_job" in node.warnings
    node.run(NORMAL)
    assert not node.warnings


def test_a_job_below_a_stopped_supervisor_becomes_overdue():
    jobs = WireSupervisor("jobs", (replace(NIGHTLY, success_within=100),), autostart=False)
    node = Single(shop(jobs))
    node.wait(101)
    assert "overdue_job" in node.warnings
    assert (node.job.path, node.job.next_run) == ("shop/jobs/backup", None)


DUE = replace(NIGHTLY, success_within=5)


@pytest.mark.parametrize(
    ("child", "stopped", "advice"),
    [
        (DUE, "", "see `otp jobs`"),
        (DUE, "backup", "it is stopped; use `otp start shop/backup`"),
        (replace(DUE, schedule=""), "", "it has `autostart: false`; use `otp start shop/backup`"),
        (WireSupervisor("jobs", (DUE,)), "jobs", "shop/jobs is stopped; use `otp start shop/jobs`"),
        (WireSupervisor("jobs", (DUE,), autostart=False), "", "shop/jobs has `autostart: false`"),
    ],
)
def test_an_overdue_job_says_why_it_does_not_run(child, stopped, advice):
    node = Single(shop(child))
    if stopped:
        node.parts.handler.ask(requests.StopChild(stopped), ignore, "/")
    node.wait(6)
    assert f"(success_within); {advice}" in node.warnings["overdue_job"]


def test_a_job_that_waits_for_a_sibling_says_so():
    node = Single(shop(DUE))
    node.wait(6)
    rows = [
        replace(row, skips_runs=row.path == "shop/backup") for row in node.get(requests.NodeInfo())
    ]
    (warning,) = judge(Facts(node.now(), rows, jobs=node.get(requests.GetJobs())))
    assert "it is waiting for a sibling" in warning.text


@pytest.mark.long
def test_the_next_run_of_a_stopped_job(otp_main, otp_start):
    job = otp.ChildSpec("backup", command=["true"], schedule="0 3 1 1 *")
    otp_start(otp.Supervisor("shop", [job]))
    assert "stopped" not in otp_main("jobs").stdout

    otp_main("stop", "backup")

    assert "stopped" in otp_main("jobs").stdout
    assert json.loads(otp_main("jobs", "--json").stdout)[0]["next_run"] is None


def test_run_timeout_fails_only_the_run_that_exceeds_it():
    node = Single(shop(replace(JOB, run_timeout=10)))
    node.run(NORMAL, seconds=9)
    node.run(seconds=9)
    assert node.job.result == "running"
    node.wait(2)
    assert node.job.result == "failed" and "run_timeout" in node.warnings["failed_job"]


def test_a_new_run_timeout_applies_to_the_current_run():
    node = Single(shop(JOB))
    node.run(seconds=60)
    node.parts.supervisors.declare(shop(replace(JOB, run_timeout=10)))
    node.wait(1)
    assert "run_timeout" in node.job.reason


def test_nothing_is_saved_without_success_within(state):
    node = Single(shop(NIGHTLY))
    node.run(NORMAL)
    assert node.job.result == "ok" and not state.exists()


def test_the_state_file_has_format_1(state):
    last = {"number": 3, "node": "a", "started": 10.0, "ended": 12.0, "result": "ok"}
    record = {"since": 5.0, "last": last, "success": 12.0, "cleared": 3}
    later = {"format": 2, "job": "backup", "record": {"success": 99.0, "cleared": 4}}
    entries = ["damaged", json.dumps({"format": 1, "job": "backup", "record": record})]
    state.mkdir()
    (state / "jobs-a@shop.json").write_text(json.dumps([*entries, json.dumps(later)]))
    assert Single(shop(replace(JOB, success_within=100))).job.last_success == 12


def test_an_unwritable_state_folder_warns_until_it_is_repaired(state):
    state.touch()
    tree = shop(replace(JOB, success_within=100))
    node = Single(tree)
    node.run(NORMAL)
    assert [*node.warnings] == ["unsaved_jobs"]
    state.unlink()
    node.wait(SAVE_RETRY_SECONDS + 1)
    assert not node.warnings and Single(tree).job.result == "ok"


def test_three_skipped_runs_in_a_row_are_a_warning():
    node = Single(shop(NIGHTLY))

    def warnings_after_skip():
        node.parts.report(RunSkipped("shop/backup", 0, "the last run has not ended"))
        return assess(Facts(0, [], jobs=node.get(requests.GetJobs()))).warnings

    assert not warnings_after_skip() and not warnings_after_skip()
    assert "3 runs in a row" in warnings_after_skip()[0].text
    node.run(NORMAL)
    assert not warnings_after_skip()


def test_records_merge_in_any_order():
    failed = RunRecord(2, "a", 20, 21, "crash")
    running = RunRecord(3, "b", 5)  # the clock of b is behind
    records = [
        JobRecord(since=1, last=RunRecord(1, "a", 10, 11, "ok"), success=11, cleared=1),
        JobRecord(since=2, last=RunRecord(2, "a", 20)),
        JobRecord(last=failed, failure=failed),
        JobRecord(last=running),
    ]
    results = {reduce(merged, order) for order in itertools.permutations(records)}
    assert results == {JobRecord(since=1, last=running, success=11, failure=failed, cleared=1)}


class Pair:
    """Two nodes with a singleton job, which `a` holds."""

    def __init__(self, job=NIGHTLY):
        self.world = World(0)
        self.world.checks.spawned = self.world.checks.written = ignore  # they expect another tree
        self.tree = shop(replace(job, singleton=True))
        self.a = self.start("a")
        self.b = self.start("b")

    def start(self, name):
        node = Node(self.world, name, tree=self.tree, release="v1", skew=0)
        node.kernel._reactor.after = node.reactor.after  # no process is slow
        node.start()
        self.wait(1)
        return node

    def wait(self, seconds):
        pass_time(self.world.clock, seconds)

    def run(self, node, reason=None):
        node.ask(requests.RestartChild("backup"), ignore, "/")
        self.wait(0.5)
        if reason is not None:
            (process,) = node.kernel.alive()
            node.kernel.exit(process, reason)
            self.wait(LEASE / 2)

    def warnings(self, node):
        return warnings(node.get, self.world.wall_clock())


def test_a_singletons_failure_follows_the_job_until_a_run_succeeds():
    pair = Pair()
    pair.run(pair.a, NORMAL)
    assert not pair.world.board.jobs
    pair.run(pair.a, CRASH)
    pair.a.ask(requests.StopChild("backup"), ignore, "/")
    pair.wait(LEASE)
    assert "failed_job" in pair.warnings(pair.a)
    assert "on node a (crash: injected)" in pair.warnings(pair.b)["failed_job"]
    pair.run(pair.b, NORMAL)
    assert not pair.warnings(pair.a) and not pair.warnings(pair.b)


@pytest.mark.parametrize("where", ["a", "b"])
def test_a_singletons_failure_can_be_dismissed_on_any_node(where):
    pair = Pair()
    pair.run(pair.a, CRASH)

    getattr(pair, where).get(requests.DismissFailure("backup"))
    pair.wait(LEASE)

    assert not pair.warnings(pair.a)
    assert not pair.warnings(pair.b)


@pytest.mark.long
def test_a_singleton_that_cannot_start_has_failed():
    pair = Pair()
    pair.a.kernel.is_broken = lambda process: True
    pair.run(pair.a)
    pair.wait(LEASE / 2)
    pair.a.power_off()
    assert "failed_job" in pair.warnings(pair.b)


@pytest.mark.long
@pytest.mark.parametrize("succeeds_meanwhile", [False, True])
def test_a_run_that_a_lost_lease_ends_has_failed(succeeds_meanwhile):
    pair = Pair()
    pair.a.cut_until = pair.world.clock.now() + 3 * LEASE
    pair.wait(0.6 * LEASE)
    pair.run(pair.a)
    pair.wait(1.5 * LEASE)
    assert "lost its lease" in pair.warnings(pair.a)["failed_job"]
    if succeeds_meanwhile:
        pair.run(pair.b, NORMAL)
    pair.wait(3 * LEASE)
    for node in (pair.a, pair.b):
        assert ("failed_job" in pair.warnings(node)) != succeeds_meanwhile


@pytest.mark.long
def test_every_node_knows_the_last_success_of_a_singleton():
    pair = Pair(replace(NIGHTLY, success_within=3 * LEASE))
    pair.run(pair.a, NORMAL)
    (good,) = pair.a.get(requests.GetJobs()).jobs
    assert good.result == "ok" and pair.b.get(requests.GetJobs()).jobs == (good,)
    pair.run(pair.a)
    pair.a.power_off()
    pair.wait(3 * LEASE)
    for node in (pair.b, pair.start("a")):
        (job,) = node.get(requests.GetJobs()).jobs
        assert (job.result, job.last_success) == ("lost", good.last_success)
        assert [*pair.warnings(node)] == ["overdue_job"]


@pytest.mark.parametrize("field", ["success_within", "run_timeout"])
def test_the_limits_need_a_job_with_one_process(field):
    def load(others):
        return otp.loads(f"id: shop\nchildren: [{{id: a, command: [sh], {field}: 2d, {others}}}]")

    for job in ("schedule: '@daily'", "restart: never", "ready: exit"):
        assert getattr(load(job).children[0], field) == 172800
    for other in ("restart: permanent", "restart: never, replicas: 2"):
        with pytest.raises(otp.SpecError, match=f"`{field}` requires a job"):
            load(other)


def test_only_jobs_with_success_within_have_the_metric():
    jobs = (
        JobInfo(path="shop/old", result="ok", last_success=12, success_within=5),
        JobInfo(path="shop/new", result="unknown", success_within=5),
        JobInfo(path="shop/other", result="ok", last_success=12),
    )
    page = render_page("a", {}, (), {}, ReportCounts(), jobs=jobs)
    lines = [line for line in page.splitlines() if line.startswith("otp_job_last_success")]
    assert {line.split("shop/")[1][:3]: float(line.split()[-1]) for line in lines} == {
        "old": 12,
        "new": 0,
    }
