"""Programs that are stopped by a command."""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest

import otp
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS, assert_gone, lines, row

STOPS = "echo ran >>log; kill -USR1 $OTP_PID"
HANGS = "setsid sleep 600 & echo $$ $! >pids; wait"


@pytest.fixture
def db(tmp_path):
    """Makes a child whose `stop_command` is a script. No test can wait for its `shutdown`."""

    def make(script, **fields):
        usual = {"command": ["sleep", "600"], "cwd": str(tmp_path), "shutdown": "10m"}
        return otp.ChildSpec("db", **usual | {"stop_command": ["sh", "-c", script]} | fields)

    return make


@pytest.fixture
def background():
    threads = ThreadPoolExecutor()
    yield threads.submit
    threads.shutdown(wait=False)


def root(*children, **fields):
    return otp.Supervisor("root", children, **fields)


def wait_for_lines(file):
    return eventually(lambda: list(lines(file)), within=PATIENCE_SECONDS)


def pids_in(folder):
    return [int(word) for word in wait_for_lines(folder / "pids")[0].split()]


def stop(node):
    """Stops the child, and returns the reason of its exit."""
    with node.expect(otp.ChildExited, "root/db") as exited:
        node.terminate_child("/", "db")
    return exited.report.reason


def test_it_stops_the_program_and_leaves_no_orphan(on_shared_node, db, tmp_path):
    script = f"setsid sleep 600 & echo $! >pids; echo $OTP_PID $COLOUR $(umask) >log; {STOPS}"
    node = on_shared_node(root(db(script, env={"COLOUR": "red"}, umask="027")))
    pid = row(node, "root/db").pid

    assert stop(node).kind == "shutdown"
    assert list(lines(tmp_path / "log")) == [f"{pid} red 0027", "ran"]
    assert not any(map(psutil.pid_exists, pids_in(tmp_path)))


@pytest.mark.parametrize(
    ("command", "why"),
    [(["sh", "-c", "exit 3"], "exit code 3"), (["./missing"], "cannot run ./missing")],
)
def test_after_a_failure_the_signal_is_sent(on_shared_node, db, command, why):
    node = on_shared_node(root(db("", stop_command=command, success_codes=[0, 3])))
    with node.expect(otp.NodeFault) as fault:
        assert stop(node).kind == "shutdown"
    assert "root/db" in fault.report.text and why in fault.report.text


@pytest.mark.parametrize("script", ["true", HANGS])
def test_shutdown_limits_a_command_that_stops_nothing(on_shared_node, db, tmp_path, script):
    node = on_shared_node(root(db(script, shutdown="200ms")))
    reason = stop(node)
    assert reason.kind == "killed" and "(shutdown)" in reason.text
    assert str(tmp_path) not in {one.info["cwd"] for one in psutil.process_iter(["cwd"])}


@pytest.mark.long
def test_shutdown_limits_a_command_that_outlives_the_program(on_shared_node, db, tmp_path):
    node = on_shared_node(root(db(f"{STOPS}; {HANGS}", shutdown="1s")))
    with node.expect(otp.NodeFault) as fault:
        stop(node)
    assert "was killed" in fault.report.text
    assert str(tmp_path) not in {one.info["cwd"] for one in psutil.process_iter(["cwd"])}


@pytest.mark.long
def test_the_next_process_waits_for_the_command(otp_start, db, tmp_path, background):
    program = ["sh", "-c", "echo start >>log; exec sleep 600"]
    script = f"{STOPS}; until test -e go; do sleep 0.01; done; echo done >>log"
    node = otp_start(root(db(script, command=program)))
    old = row(node, "root/db").pid
    wait_for_lines(tmp_path / "log")

    restart = background(node.restart, "db")
    eventually(lambda: not psutil.pid_exists(old))
    with node.expect_none(otp.ChildStarted, within=0.2):
        pass
    (tmp_path / "go").touch()
    restart.result(PATIENCE_SECONDS)
    eventually(lambda: list(lines(tmp_path / "log")) == ["start", "ran", "done", "start"])


@pytest.mark.parametrize("has_exited", [False, True])
def test_a_kill_ends_the_command_too(on_shared_node, db, tmp_path, background, has_exited):
    node = on_shared_node(root(db(f"{STOPS}; {HANGS}" if has_exited else HANGS)))
    program = row(node, "root/db").pid
    with otp.connect(run_dir=node.run_dir) as other:
        stopped = background(other.terminate_child, "/", "db")
        pids = pids_in(tmp_path)
        if has_exited:
            eventually(lambda: not psutil.pid_exists(program))

        node.kill("db")
        stopped.result(PATIENCE_SECONDS)
    assert not any(map(psutil.pid_exists, [program, *pids]))


@pytest.mark.long
@pytest.mark.parametrize("how", ["kill", "brutal_kill", "liveness", "exit"])
def test_only_a_graceful_stop_runs_it(on_shared_node, db, tmp_path, how):
    fields = {
        "brutal_kill": {"shutdown": "brutal_kill"},
        "liveness": {"liveness": {"exec": ["false"], "interval": "10ms", "failures": 1}},
        "exit": {"command": ["true"]},
    }
    node = on_shared_node(root())
    with node.expect(otp.ChildExited, "root/db"):
        node.start_child("/", db(STOPS, restart="never", **fields.get(how, {})))
        if how == "kill":
            node.kill("db")
        elif how == "brutal_kill":
            node.terminate_child("/", "db")
    assert not (tmp_path / "log").exists()


@pytest.mark.long
@pytest.mark.parametrize("victim", ["node", "zygote"])
def test_it_dies_with_the_node(otp_start, db, tmp_path, victim):
    node = otp_start(root(db(HANGS)))
    program = row(node, "root/db").pid
    pid = node.pid if victim == "node" else row(node, "zygote").pid
    os.kill(node.pid, signal.SIGTERM)
    pids = pids_in(tmp_path)

    os.kill(pid, signal.SIGKILL)
    assert_gone([node.pid, program, *pids])


@pytest.mark.long
def test_a_node_that_stops_lets_a_running_command_finish(otp_start, db, tmp_path, background):
    node = otp_start(root(db(f"echo $$ >pids; sleep 1.5; {STOPS}")))
    background(node.restart, "db")
    pids_in(tmp_path)
    with node.expect(otp.ChildExited, "root/db", never=[otp.NodeFault]):
        os.kill(node.pid, signal.SIGTERM)
    assert "ran" in lines(tmp_path / "log")


@pytest.mark.long
def test_a_siblings_crash_runs_it(otp_start, db, tmp_path):
    sibling = otp.ChildSpec("sibling", command=["sleep", "600"])
    node = otp_start(root(sibling, db(STOPS), strategy="one_for_all"))
    with node.expect(otp.ChildStarted, "root/db"):
        node.kill("sibling")
    assert list(lines(tmp_path / "log")) == ["ran"]


@pytest.mark.long
@pytest.mark.parametrize("limit", ["run_timeout", "memory_max"])
def test_a_limit_runs_it(otp_start, db, tmp_path, limit):
    fields = {"run_timeout": "3s"}
    if limit == "memory_max":
        code = "import time; data = b'x' * 110 * 2**20; time.sleep(600)"
        fields = {"memory_max": "100M", "command": [sys.executable, "-c", code]}
    node = otp_start(root(db(STOPS, restart="never", autostart=False, **fields)))

    with node.expect(otp.ChildExited, "root/db", timeout=PATIENCE_SECONDS) as exited:
        node.restart_child("/", "db")
    assert limit in exited.report.reason.text
    assert list(lines(tmp_path / "log")) == ["ran"]


@pytest.mark.long
def test_a_cancelled_start_runs_it(otp_start, db, tmp_path, background):
    ready = {"exec": ["sh", "-c", "echo no >>probed; false"], "timeout": "10m"}
    node = otp_start(root(db(STOPS, ready=ready, autostart=False)))
    background(node.restart_child, "/", "db")
    wait_for_lines(tmp_path / "probed")

    os.kill(node.pid, signal.SIGTERM)
    assert wait_for_lines(tmp_path / "log") == ["ran"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("field", "name", "rest"),
    [("", "TERM", "wait"), ("stop_group", "TERM", "wait"), ("daemon", "USR1", "")],
)
def test_subprocesses_can_finish(on_shared_node, db, tmp_path, field, name, rest):
    trap = f"trap 'sleep 0.1; echo saved >>log; exit' {name}"
    code = f"({trap}; echo $$ >pids; while :; do sleep 0.02; done) & {rest}"
    fields = {field: True} if field else {}
    node = on_shared_node(root(db(STOPS, command=["sh", "-c", code], **fields)))
    (launcher,) = pids_in(tmp_path)
    if field == "daemon":
        eventually(lambda: not psutil.pid_exists(launcher))

    assert stop(node).kind == "shutdown"
    assert list(lines(tmp_path / "log")) == ["ran", "saved"]


@pytest.mark.long
def test_the_pid_is_valid_in_a_pid_namespace(otp_start, pidns, db, tmp_path):
    program = ["sh", "-c", "echo $$ >pids; exec sleep 600"]
    node = otp_start(root(db("echo $OTP_PID >log; false", command=program)), isolation="pidns")
    inside = wait_for_lines(tmp_path / "pids")
    stop(node)
    assert list(lines(tmp_path / "log")) == inside


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user")
def test_it_has_the_user_and_the_log_file_of_the_child(otp_start, db, tmp_path):
    logs = {"file": str(tmp_path / "log"), "format": "raw"}
    stop(otp_start(root(db("id -u; kill $OTP_PID", user="65534", cwd="/", logs=logs))))
    assert wait_for_lines(tmp_path / "log") == ["65534"]
