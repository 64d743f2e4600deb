"""Children that are not Python: starts, readiness, ends."""

from __future__ import annotations

import os
import resource
import shlex
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

import otp
from otp.core.system.notify import PUBLIC_FOLDER
from otp.testing import Start, eventually
from otp.zygote import faults
from tests.support.shared_node import Grow
from tests.system import odd_workers as odd
from tests.system import workers as w
from tests.system.help import assert_gone, freeze, lines, row, start_problem, strangers

SH = "/bin/sh"
READY = """
import os, signal, socket, sys
address = os.environ["NOTIFY_SOCKET"]
with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
    sock.sendto(b"STATUS=almost", address)
    sock.sendto(b"STATUS=done\\nREADY=1", address)
signal.pause()
"""


CHANGES_USER = """
import os, signal, socket, sys, time
def ready():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
while os.path.exists(sys.argv[2]):
    time.sleep(0.005)
os.setgroups([])
os.setresgid(65534, 65534, 65534)
os.setresuid(65534, 65534, 65534)
if sys.argv[1] != "child" or os.fork() == 0:
    ready()
signal.pause()
"""
"""A program that root starts, and that becomes another user itself, as with setpriv."""


CONDITIONS = """
import os, resource, sys
with open("/proc/self/status") as status:
    words = dict(line.split(":", 1) for line in status)
environ = os.environ
# Python itself ignores the first two from its start on; whoever executed it should not have. The
# last two belong to the C library, which lets nobody change them: they are as they were for us.
own = 1 << 12 | 1 << 24 | 1 << 31 | 1 << 32
with open(sys.argv[1] + ".new", "w") as file:
    print(environ["COLOUR"], os.getcwd(), environ.get("NOTIFY_SOCKET", "none"), file=file)
    print(int(words["SigBlk"], 16), file=file)
    print(int(words["SigIgn"], 16) & ~own, file=file)
    print(resource.getrlimit(resource.RLIMIT_NOFILE)[0], file=file)
    print(sys.stdin.read() or "empty input", file=file)
os.rename(sys.argv[1] + ".new", sys.argv[1])
"""


def one(id: str, *command: str, **options: object) -> otp.Supervisor:
    spec = otp.ChildSpec(id, command=command, **options)  # type: ignore[arg-type]
    return otp.Supervisor("root", max_restarts=100, children=[spec])


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        (otp.ChildSpec("x", command=["no-such-program"]), "cannot run no-such-program: No such fi"),
        (otp.ChildSpec("x", command=["/etc"]), "cannot run /etc: it is a folder"),
        (
            otp.ChildSpec("x", command=[SH], cwd="/no/such/folder"),
            "cannot change to the folder /no/such/folder: No such file",
        ),
        (
            otp.ChildSpec("x", command=["sleep", "60"], ready={"notify": True, "timeout": 0.1}),
            "not ready after 0.1 s: no READY=1 received by sd_notify",
        ),
        (
            otp.ChildSpec("x", command=[SH, "-c", "exit 3"], ready="notify"),
            "exit code 3",
        ),
    ],
    ids=["not found", "not executable", "no folder", "not ready", "ends before it is ready"],
)
def test_a_program_that_does_not_start_says_why(
    on_shared_node: Grow, spec: otp.ChildSpec, reason: str
) -> None:
    node = on_shared_node(otp.Supervisor("root"))
    assert reason in start_problem(node, spec)
    eventually(lambda: not strangers(node), what="the program has exited")


def test_a_program_is_started_when_it_says_so(on_shared_node: Grow) -> None:
    node = on_shared_node(one("server", sys.executable, "-c", READY, ready="notify"))
    before = row(node, "root/server")
    assert (before.type, before.state) == ("program", "running")
    with node.expect(otp.ChildStarted, "root/server"):
        node.kill("server")
    assert row(node, "root/server").pid != before.pid
    folder = PUBLIC_FOLDER if os.getuid() == 0 else node.run_dir
    address = psutil.Process(row(node, "root/server").pid).environ()["NOTIFY_SOCKET"]
    assert os.path.dirname(address) == folder and os.path.exists(address)
    node.terminate_child("/", "server")
    assert not os.path.exists(address)


ROOT = pytest.mark.skipif(os.getuid() != 0, reason="only root can change its user")


@pytest.mark.long
@ROOT
@pytest.mark.parametrize("sender", ["itself", "child"])
def test_a_program_that_gives_up_the_rights_of_root_can_be_ready(
    on_shared_node: Grow, sender: str
) -> None:
    command = [sys.executable, "-c", CHANGES_USER, sender, "/none"]
    ready = {"notify": True, "timeout": "20s"}
    node = on_shared_node(one("server", *command, ready=ready))
    assert psutil.Process(row(node, "root/server").pid).uids().real == 65534


@pytest.mark.long
@ROOT
def test_only_the_program_itself_can_say_that_it_is_ready(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    """Every user can send to its socket."""
    gate = tmp_path / "gate"
    node = on_shared_node(
        one("server", sys.executable, "-c", CHANGES_USER, "itself", str(gate), ready="notify")
    )
    gate.touch()
    with node.expect(otp.ChildStarted, "root/server"):
        node.kill("server")
        eventually(lambda: row(node, "root/server").state == "unready")
        server = row(node, "root/server").pid
        # The state appears with the fork, but the program's environment only with its exec.
        eventually(lambda: "NOTIFY_SOCKET" in psutil.Process(server).environ())
        address = psutil.Process(server).environ()["NOTIFY_SOCKET"]
        forge = CHANGES_USER.replace("signal.pause()", "")
        subprocess.run(
            [sys.executable, "-c", forge, "itself", "/none"],
            env={**os.environ, "NOTIFY_SOCKET": address},
            check=True,
        )
        for _ in range(2):  # the node has read the message before the second answer
            assert row(node, "root/server").state == "unready"
        gate.unlink()


def test_its_end_is_told_as_it_was(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root"))
    for code, reason in (
        ("exit 0", otp.Reason("normal")),
        ("exit 9", otp.Reason("crash", "exit code 9")),
        ("kill -SEGV $$", otp.Reason("crash", "killed by SIGSEGV")),
        ("kill -40 $$", otp.Reason("crash", "killed by signal 40")),
        ("kill -KILL $$", otp.Reason("killed")),
    ):
        with node.expect(otp.ChildExited, "root/again") as exited:
            spec = otp.ChildSpec("again", command=[SH, "-c", code], restart="temporary")
            node.start_child("/", spec)
        assert exited.report.reason == reason


def test_it_is_stopped_by_its_own_signal(on_shared_node: Grow, tmp_path: Path) -> None:
    file = tmp_path / "file"
    code = f"trap 'echo int >{file}; exit 0' INT; echo up >{file}; while :; do sleep 0.05; done"
    node = on_shared_node(one("sh", SH, "-c", code, stop_signal="SIGINT"))
    eventually(lambda: list(lines(file)) == ["up"])
    with node.expect(otp.ChildExited, "root/sh") as exited:
        node.terminate_child("/", "sh")
    assert exited.report.reason.kind in ("normal", "shutdown")
    assert list(lines(file)) == ["int"]


def test_its_subprocesses_get_the_signal_if_wanted(on_shared_node: Grow, tmp_path: Path) -> None:
    """Without `stop_group`, they would wait for the exit of the script, which traps it."""
    file = tmp_path / "file"
    inner = f"trap 'echo saved >>{file}; exit' TERM; echo up >>{file}; while :; do sleep 0.05; done"
    code = f"{SH} -c {shlex.quote(inner)}; echo end >>{file}"
    node = on_shared_node(one("sh", SH, "-c", f"trap : TERM; {code}", stop_group=True))
    eventually(lambda: list(lines(file)) == ["up"])
    node.terminate_child("/", "sh")
    assert list(lines(file)) == ["up", "saved", "end"]


def test_a_daemon_belongs_to_its_child_until_it_is_stopped(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    """As `pg_ctl start` does, the command returns, and its daemon runs on."""
    file = tmp_path / "file"
    daemon = (
        f"trap 'echo saved >>{file}; exit' TERM; echo up >>{file}; while :; do sleep 0.05; done"
    )
    code = f"setsid {SH} -c {shlex.quote(daemon)} & echo returned >>{file}"
    node = on_shared_node(one("db", SH, "-c", code, daemon=True, restart="never"))
    eventually(lambda: sorted(lines(file)) == ["returned", "up"])
    assert row(node, "root/db").state == "running"
    with node.expect(otp.ChildExited, "root/db") as exited:
        node.terminate_child("/", "db")
    assert exited.report.reason.kind in ("normal", "shutdown")
    assert list(lines(file))[-1] == "saved"


def test_what_a_program_leaves_running_is_killed_with_a_report(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root"))
    code = "setsid sleep 1000 & setsid sleep 1000 & exit 0"
    with node.expect(otp.OrphansKilled, "root/job") as killed:
        node.start_child("/", otp.ChildSpec("job", command=[SH, "-c", code], restart="temporary"))
    assert killed.report.count == 2


SAVER = "trap 'sleep 0.2; echo saved >>{file}; exit' TERM; echo up >>{file}; {loop}"


@pytest.mark.parametrize(
    ("loop", "shutdown", "end", "reason"),
    [
        ("while :; do sleep 0.02; done", 30.0, ["up", "saved"], otp.Reason("shutdown")),
        (
            "trap '' TERM; while :; do sleep 0.02; done",
            0.3,
            ["up"],
            otp.Reason("killed", "it did not exit within 0.3 s (shutdown)"),
        ),
    ],
    ids=["finishes", "never finishes"],
)
@pytest.mark.parametrize("stop_group", [False, True])
def test_a_group_has_time_to_finish_after_its_first_process(
    on_shared_node: Grow,
    tmp_path: Path,
    loop: str,
    shutdown: float,
    end: list[str],
    reason: otp.Reason,
    stop_group: bool,
) -> None:
    """A shell without a trap exits at once. What it has started may still save its state."""
    file = tmp_path / "file"
    inner = shlex.quote(SAVER.format(file=file, loop=loop))
    command = (SH, "-c", f"{SH} -c {inner}; true")
    node = on_shared_node(one("sh", *command, stop_group=stop_group, shutdown=shutdown))
    eventually(lambda: list(lines(file)) == ["up"])
    with node.expect(otp.ChildExited, "root/sh") as exited:
        node.terminate_child("/", "sh")
    assert (list(lines(file)), exited.report.reason) == (end, reason)
    assert not strangers(node)


def test_exit_codes_that_count_as_success(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root", max_restarts=0))
    with node.expect(otp.ChildExited, "root/nothing") as exited:
        spec = otp.ChildSpec(
            "nothing", command=[SH, "-c", "exit 2"], restart="transient", success_codes=[0, 2]
        )
        node.start_child("/", spec)
    assert (exited.report.reason, exited.report.restart) == (otp.Reason("normal"), False)


def test_environment_folder_and_signals_are_as_a_program_expects(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    file = tmp_path / "file"
    on_shared_node(
        one(
            "python",
            sys.executable,
            "-c",
            CONDITIONS,
            str(file),
            cwd=str(tmp_path),
            env={"COLOUR": "red"},
        )
    )
    eventually(file.exists)
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    assert list(lines(file)) == [f"red {tmp_path} none", "0", "0", str(limit), "empty input"]


def test_a_worker_gets_its_environment_and_folder_too(on_shared_node: Grow, tmp_path: Path) -> None:
    spec = otp.ChildSpec("c", w.Counter, env={"COLOUR": "red"}, cwd=str(tmp_path))
    node = on_shared_node(otp.Supervisor("root", children=[spec]))
    pid = node.call("c", w.Pid())
    assert os.readlink(f"/proc/{pid}/cwd") == str(tmp_path)


def test_a_daemon_is_not_let_go(on_shared_node: Grow) -> None:
    node = on_shared_node(one("daemon", sys.executable, "-c", odd.DAEMON, restart="temporary"))
    eventually(lambda: not strangers(node), ignoring=(psutil.NoSuchProcess,))


def test_a_frozen_program_is_killed_at_the_end(on_shared_node: Grow, tmp_path: Path) -> None:
    file = tmp_path / "file"
    code = f"trap '' TERM; echo up >{file}; read x </dev/zero"
    node = on_shared_node(one("sh", SH, "-c", code, shutdown=0.1))
    eventually(lambda: list(lines(file)) == ["up"])
    pid = row(node, "root/sh").pid
    freeze(node, "sh")
    with node.expect(otp.ChildExited, "root/sh") as exited:
        node.terminate_child("/", "sh")
    assert exited.report.reason.kind == "killed"
    assert_gone([pid])


def test_there_is_no_such_signal(on_shared_node: Grow) -> None:
    node = on_shared_node(one("sh", SH, "-c", "read x </dev/zero"))
    for path in ("sh", "zygote"):
        with pytest.raises(otp.Undecodable, match="there is no signal 9999"):
            node.kill(path, signal=9999)
    with pytest.raises(otp.NoProcess):
        node.kill("nobody")
    assert row(node, "root/sh").state == "running"


def test_one_that_stands_still_goes_on_to_end_however_long_it_may_take(
    on_shared_node: Grow,
) -> None:
    sleeper = otp.ChildSpec("sleeper", command=["sleep", "300"], shutdown="infinity")
    server = otp.ChildSpec("server", w.Counter, shutdown="infinity")
    node = on_shared_node(otp.Supervisor("root", [sleeper, server]))
    for path in ("sleeper", "server"):
        freeze(node, path)
        node.terminate_child("/", path)
        assert row(node, f"root/{path}").last_exit == "shutdown"


@pytest.mark.parametrize(
    ("path", "preload"),
    [
        (None, "json"),
        pytest.param("/no/such/folder", "json", marks=pytest.mark.long),
        pytest.param(None, "starts_a_thread", marks=pytest.mark.long),
        pytest.param("/no/such/folder", "starts_a_thread", marks=pytest.mark.long),
    ],
)
def test_children_have_the_environment_of_the_user(
    otp_start: Start,
    tmp_path: Path,
    path: str | None,
    preload: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Node and zygote change PYTHONPATH, also if the zygote has to be executed again."""
    code = "import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()"
    (tmp_path / "starts_a_thread.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    environ = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    environ |= {"PYTHONPATH": path} if path else {}
    environ[faults.VARIABLE] = "1"  # set by `otp_start`
    file = tmp_path / "environ"
    command = [SH, "-c", f"cat /proc/self/environ >{file}.new; mv {file}.new {file}; sleep 1000"]
    children = [otp.ChildSpec("program", command=command), otp.ChildSpec("worker", odd.Informed)]
    node = otp_start(otp.Supervisor("root", children), environ=environ, preload=[preload])
    eventually(file.exists)
    found = dict(entry.split("=", 1) for entry in file.read_text().split("\0") if entry)
    environ["OTP_NODE_DIR"] = node.run_dir
    environ["OTP_ACCEPT_OVERLAY"] = "1"  # also set by `otp_start`
    environ["OTP_TEST_STATE"] = found["OTP_TEST_STATE"]  # `otp_start` chooses this folder
    assert found.pop("OTP_NODE") == "local"  # so that `otp` commands in it find their node
    for name in ("_", "OLDPWD", "PWD", "SHLVL"):  # the shell's own
        found[name] = environ.get(name, "")
    assert found == {name: environ.get(name, "") for name in found.keys() | environ.keys()}
    del environ[faults.VARIABLE]
    assert node.call("worker", odd.Environ()) == environ


def test_a_scheduled_job_runs_when_asked_with_the_env_file_of_today(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    """The env file is read at each start."""
    env, out = tmp_path / "job.env", tmp_path / "out"
    env.write_text("WORD=old")
    command = (SH, "-c", f"echo $WORD >> {out}")
    node = on_shared_node(one("job", *command, schedule="@yearly", env_file=str(env)))
    eventually(lambda: row(node, "root/job").state == "undefined", what="the first run is over")
    for word in ("first", "second"):
        env.write_text(f"WORD={word}")
        with node.expect(otp.ChildExited, "root/job"):
            node.restart_child("/", "job")
    assert list(lines(out)) == ["old", "first", "second"]
    job = row(node, "root/job")
    assert (job.state, job.last_exit) == ("undefined", "normal")
    assert job.next_start > time.time()


def test_a_subprocess_that_has_left_the_group_is_killed_and_reported(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    node = on_shared_node(
        one("sh", SH, "-c", f"setsid {SH} -c ': >{tmp_path}/up; exec sleep 1000' & wait")
    )
    eventually((tmp_path / "up").exists)
    with node.expect(otp.OrphansKilled, "root/sh") as killed:
        node.terminate_child("/", "sh")
    assert "leave the process group" in killed.report.text


def test_a_master_gets_the_stop_signal_before_its_workers(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    file = tmp_path / "file"
    loop = "while :; do sleep 0.02; done"
    worker = f"trap 'echo worker >>{file}; exit' USR1; echo up >>{file}; {loop}"
    master = f"trap 'sleep 0.2; echo master >>{file}; exit' USR1; ({worker}) & wait"
    node = on_shared_node(one("web", SH, "-c", master, stop_signal="SIGUSR1"))
    eventually(lambda: list(lines(file)) == ["up"])

    node.terminate_child("/", "web")

    assert list(lines(file)) == ["up", "master", "worker"]
