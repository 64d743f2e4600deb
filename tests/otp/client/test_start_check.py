"""A start succeeds only if its programs stay up."""

import json
import signal
from contextlib import closing

import pytest

import otp
from otp.client.control import lifecycle
from otp.client.control.start_check import NotUp, Trials, without_predecessors
from otp.client.nodes.control_connection import ControlConnection
from otp.core.messages import NORMAL, RECYCLED, SHUTDOWN, Reason
from otp.core.reports import ChildExited, ChildStarted
from otp.core.system.descriptors import is_readable
from otp.core.system.linux import open_pidfd
from otp.testing import eventually
from tests.otp.programs import run_otp

CRASH = Reason("crash", "exit code 1")
LONG = {"stable_for": 30}
"""Only a failure ends this trial in time, however busy the machine is."""


def trials(*reports, allow_retries=False):
    found = Trials({"shop/web": 2}, since=10, allow_retries=allow_retries)
    for report in reports:
        found.add(report)
    return found


STARTED = ChildStarted("shop/web", 11, pid=7)


@pytest.mark.parametrize(
    ("reason", "restart"), [(CRASH, True), (CRASH, False), (Reason("killed"), True), (NORMAL, True)]
)
def test_an_early_exit_fails(reason, restart):
    with pytest.raises(NotUp, match=r"shop/web exited after 0\.5 s"):
        trials(STARTED, ChildExited("shop/web", 11.5, 7, reason, restart))


@pytest.mark.parametrize(
    "end",
    [
        ChildExited("shop/web", 13, 7, CRASH, restart=True),
        ChildExited("shop/web", 12, 7, NORMAL),
        ChildExited("shop/web", 12, 7, RECYCLED, restart=True),
        ChildExited("shop/web", 12, 7, SHUTDOWN),
    ],
)
def test_a_late_or_planned_exit_ends_the_trial(end):
    next_run = ChildStarted("shop/web", 13, pid=8)
    assert trials(STARTED, end, next_run).seconds_left(13) == 0


def test_other_processes_do_not_count():
    found = trials(
        ChildStarted("shop/web", 9.9, pid=6),
        STARTED,
        ChildExited("shop/web", 11.1, 6, CRASH),
        ChildStarted("shop/job", 11, pid=8),
        ChildExited("shop/job", 11.1, 8, CRASH),
    )
    assert found.seconds_left(11.5) == 1.5
    assert found.seconds_left(0) == 2  # the clock was set back


def test_a_crash_before_the_requested_start_does_not_count():
    retry = ChildStarted("shop/web", 10.1, pid=6, restarts=3)
    requested = ChildStarted("shop/web", 11, pid=7, restarts=3)
    crash = ChildExited("shop/web", 11.5, 7, CRASH, restart=True)
    later = [requested, crash, ChildStarted("shop/web", 11.6, pid=8, restarts=4)]

    assert without_predecessors([retry, ChildExited("shop/web", 10.2, 6, CRASH), *later]) == later


def test_waiting_through_retries_still_fails_without_a_retry():
    trials(STARTED, ChildExited("shop/web", 12, 7, CRASH, restart=True), allow_retries=True)
    with pytest.raises(NotUp):
        trials(STARTED, ChildExited("shop/web", 12, 7, CRASH), allow_retries=True)


# ---------------------------------------------------------------- with a node


def fragile(folder, **fields):
    """Returns the fields of a program that dies soon after its start, if `broken` exists."""
    script = "test -e broken || exec sleep 1000; echo no database; sleep 0.05; exit 1"
    return {"id": "web", "command": ["sh", "-c", script], "cwd": str(folder), **fields}


def shop(*children):
    return otp.Supervisor("shop", children, max_restarts=99, backoff={"initial": "1h", "max": "1h"})


def test_commands_and_methods_fail_for_a_program_that_dies_at_once(otp_main, otp_start, tmp_path):
    node = otp_start(shop(otp.ChildSpec(**fragile(tmp_path, update=LONG))))
    (tmp_path / "broken").touch()

    with pytest.raises(otp.OtpError, match=r"shop/web exited after .* \(crash: exit code 1\)"):
        node.restart("web")
    assert otp_main("wait").returncode == 1
    assert otp_main("restart", "shop").returncode == 1

    otp_main("stop", "web")
    done = otp_main("start", "web")
    assert done.returncode == 1
    assert "see `otp logs shop/web`" in done.stderr

    with closing(ControlConnection.of(node.run_dir)) as control:  # as the dashboard does
        buttons = lifecycle.Lifecycle(control, 30)
        with pytest.raises(NotUp):
            buttons.change("restart", buttons.find("web"))


@pytest.mark.long
@pytest.mark.parametrize("how", ["replicas", "group", "added", "never", "temporary"])
def test_all_kinds_of_programs_are_watched(otp_start, tmp_path, how):
    fields = {"replicas": {"replicas": 2}, "never": {"restart": "never"}}.get(how, {})
    if how == "temporary":
        fields = {"restart": "temporary"}
    child = otp.ChildSpec(**fragile(tmp_path, update=LONG, **fields))
    if how in ("group", "temporary"):
        child = otp.Supervisor("web", [child])
    node = otp_start(shop() if how == "added" else shop(child))
    if how == "added":
        node.start_child("/", child)
    (tmp_path / "broken").touch()

    with pytest.raises(otp.OtpError, match="exited after"):
        node.restart("web")


@pytest.mark.long
def test_jobs_finished_programs_and_a_trial_of_zero_pass(otp_main, otp_start, tmp_path):
    children = [
        otp.ChildSpec("nightly", command=["false"], schedule="0 3 1 1 *", update=LONG),
        otp.ChildSpec("manual", command=["false"], restart="never", autostart=False, update=LONG),
        otp.ChildSpec("once", command=["true"], restart="transient", autostart=False, update=LONG),
        otp.ChildSpec(**fragile(tmp_path, autostart=False, update={"stable_for": 0})),
    ]
    otp_start(shop(*children))
    (tmp_path / "broken").touch()

    done = otp_main("start", "nightly", "manual", "once", "web")

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.long
def test_a_reload_and_a_scaling_watch_new_programs(otp_start, tmp_path):
    replicas = otp.ChildSpec(**fragile(tmp_path, replicas=1, update=LONG))
    node = otp_start(shop(replicas))
    (tmp_path / "broken").touch()

    group = otp.Supervisor("app", [otp.ChildSpec(**fragile(tmp_path, update=LONG))])
    with pytest.raises(otp.OtpError, match="shop/app/web exited after"):
        node.reload(shop(replicas, group))
    with pytest.raises(otp.OtpError, match="shop/web/1"):
        node.scale("web", 2)


@pytest.mark.long
def test_a_reload_that_repairs_a_crash_loop_succeeds(otp_start):
    def tree(seconds, command):
        slow = otp.ChildSpec("slow", command=["sleep", seconds])
        web = otp.ChildSpec("web", command=command, backoff={"initial": "50ms", "max": "50ms"})
        return otp.Supervisor("shop", [slow, web], max_restarts=9999, update={"stable_for": 0.5})

    node = otp_start(tree("1000", ["false"]))
    node.reload(tree("1001", ["sleep", "1000"]))


@pytest.mark.long
def test_a_worker_that_is_known_to_exit_when_it_is_done_may_do_so_again(otp_start):
    def tree(queue):
        return shop(otp.ChildSpec("worker", command=["true", queue], update=LONG))

    node = otp_start(tree("old"))
    eventually(lambda: any(row.next_start for row in node.processes()))

    node.reload(tree("new"))
    node.restart("worker")
    node.restart("worker", rolling=True)


@pytest.fixture
def run_tree(tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path_factory.mktemp("runs")))

    def run(option, *children, **fields):
        tree = {"id": "shop", "children": children, **fields}
        (tmp_path / "supervisors.yaml").write_text(json.dumps(tree))
        return run_otp("run", option, cwd=tmp_path)

    yield run
    run_otp("stop", cwd=tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("fields", [{"max_restarts": 0}, {"production": True}, {}])
def test_a_detached_start_fails_for_a_program_that_dies_at_once(run_tree, tmp_path, fields):
    (tmp_path / "broken").touch()

    done = run_tree("-d", fragile(tmp_path, update=LONG), **fields)

    assert done.returncode == 1
    assert "shop/web" in done.stderr
    if fields.get("production"):
        assert "no database" in done.stderr
        assert run_otp("ps", cwd=tmp_path).returncode == 0


@pytest.mark.long
def test_a_detached_start_fails_for_a_function_that_dies_at_once(run_tree, tmp_path):
    (tmp_path / "app.py").write_text("def work(): raise OSError('no database')")

    done = run_tree("-d", {"id": "web", "start": "app:work", "update": LONG}, production=True)

    assert done.returncode == 1
    assert "no database" in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("code", [0, 1])
def test_a_tree_that_ends_at_once_succeeds_if_its_work_did(run_tree, code):
    server = {"id": "db", "command": ["sleep", "1000"], "update": LONG}
    job = {"id": "main", "command": ["sh", "-c", f"exit {code}"], "restart": "never"}
    assert run_tree("-d", server, job | {"essential": True}).returncode == code


@pytest.mark.long
def test_wait_goes_through_retries_and_keeps_to_stable_for(run_tree, tmp_path):
    script = "test -e second && exec sleep 1000; sleep 1.3; touch second; exit 1"
    web = {"id": "web", "command": ["sh", "-c", script], "update": {"stable_for": 3}}

    assert run_tree("--wait", web, production=True).returncode == 0
    assert (tmp_path / "second").exists()


# ---------------------------------------------------------------- stops


@pytest.mark.long
def test_a_stop_fails_if_the_node_does_not_exit(otp_start, monkeypatch):
    node = otp_start(shop())
    with closing(ControlConnection.of(node.run_dir)) as control:
        stopper = lifecycle.Lifecycle(control, 0)
        monkeypatch.setattr(stopper, "_ask", lambda *_: None)  # a reply without an exit
        monkeypatch.setattr(lifecycle, "is_readable", lambda *_: False)
        with pytest.raises(otp.OtpError, match="has not exited"):
            stopper.stop_node()


@pytest.mark.long
def test_the_stop_of_a_connected_node_returns_after_its_exit(otp_start):
    node = otp_start(shop())
    pidfd = open_pidfd(node.pid)
    with otp.connect(run_dir=node.run_dir) as connected, open(pidfd):
        connected.stop()
        assert is_readable(pidfd)


@pytest.mark.long
def test_a_node_whose_pid_is_not_visible_is_stopped(otp_start, monkeypatch):
    node = otp_start(shop(otp.ChildSpec("web", command=["sleep", "1000"])))
    with closing(ControlConnection.of(node.run_dir)) as control:
        monkeypatch.setattr(control, "node_pid", lambda: 0)

        def refuse(pid):
            raise ProcessLookupError

        monkeypatch.setattr(lifecycle, "open_pidfd", refuse)
        lifecycle.Lifecycle(control, 30).stop_node()

    with pytest.raises(otp.NotRunning):
        ControlConnection.of(node.run_dir)


@pytest.mark.long
def test_a_kill_fails_while_the_process_stays(otp_main, otp_start, monkeypatch):
    node = otp_start(shop(otp.ChildSpec("web", command=["sleep", "1000"])))
    monkeypatch.setattr("otp.cli.processes.ANSWER_SECONDS_MAX", 2)
    node.kill("zygote", signal=signal.SIGSTOP)  # it delivers all signals
    try:
        done = otp_main("kill", "web")
    finally:
        node.kill("zygote", signal=signal.SIGCONT)

    assert done.returncode == 1
    assert "shop/web" in done.stderr
    assert eventually(lambda: any(row.last_exit for row in node.processes()))
