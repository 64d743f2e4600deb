from __future__ import annotations

import gc
import os
import signal
import socket
import stat
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import psutil
import pytest

import otp
from otp.client import start
from otp.client.client import Channel
from otp.client.nodes.run_dir import RUNS_DIR, make_run_dir, runs_home
from otp.core.codec import encode
from otp.core.imports.importer import USER_PYTHONPATH, with_python_path
from otp.core.network.transport import with_length
from otp.core.node_files import run_marker
from otp.core.protocol.frames import INFO, Envelope, NodeConfig, NodeExited
from otp.spec.tree import NodeOptions, TlsFiles
from otp.testing import Start, eventually
from tests.otp import programs
from tests.otp.programs import tree
from tests.support.errors import raises
from tests.system.odd_workers import Exits


def gone(pid: int) -> bool:
    return not psutil.pid_exists(pid)


def below(pid: int) -> list[int]:
    return [child.pid for child in psutil.Process(pid).children(recursive=True)]


# ---------------------------------------------------------------- start and stop


def test_a_node_runs_until_the_end_of_its_block(home: Path) -> None:
    with otp.start(tree()) as node:
        assert [row.path for row in node.processes()][-3:] == ["root", "root/counter", "root/pool"]
        pids = [row.pid for row in node.processes() if row.pid]
        assert len(pids) == 4
        assert repr(node) == f"<otp node at {node.run_dir}, pid {node.pid}>"
        assert stat.S_IMODE(os.stat(node.run_dir).st_mode) == 0o700
    assert all(map(gone, pids))
    assert not os.path.exists(node.run_dir)


@pytest.mark.long
def test_stop_can_be_repeated(home: Path, otp_start: Start) -> None:
    node = otp_start(tree())
    node.stop()
    assert gone(node.pid)
    node.close()


@pytest.mark.long
def test_arguments_override_options_of_the_tree(home: Path, otp_start: Start) -> None:
    written = msgspec.structs.replace(tree(), node=NodeOptions(name="written"))
    assert otp_start(written).processes()[0].path == "written"
    assert otp_start(written, name="given").processes()[0].path == "given"


@pytest.mark.long
def test_a_node_that_is_not_closed_is_a_warning_and_stops(home: Path) -> None:
    node = start.start(tree())
    process, run_dir = node.process, node.run_dir
    with pytest.warns(ResourceWarning, match=f"node {process.pid} was not closed; use `with`"):
        del node
        gc.collect()
    process.wait(programs.SECONDS_MAX)
    assert not os.path.exists(run_dir)


@pytest.mark.long
def test_a_killed_node_leaves_no_processes_and_no_directory(home: Path) -> None:
    node = start.start(tree())
    children = below(node.pid)
    assert len(children) >= 3  # the zygote may have one more ready
    os.kill(node.pid, signal.SIGKILL)
    node.process.wait()
    eventually(lambda: all(map(gone, children)))
    node.close()
    assert not os.path.exists(node.run_dir)


@pytest.mark.long
def test_a_node_that_does_not_stop_is_killed(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(start, "STOP_SECONDS_MAX", 0.1)
    node = start.start(tree())
    children = below(node.pid)
    os.kill(node.pid, signal.SIGSTOP)
    with pytest.raises(otp.OtpError, match=rf"node {node.pid} did not stop within 0.1 s; killed"):
        node.close()
    eventually(lambda: all(map(gone, [node.pid, *children])))


HOST = """
import sys, otp
from tests.otp.programs import tree

node = otp.start(tree())
print(node.pid, *(row.pid for row in node.processes() if row.pid), flush=True)
sys.stdin.read()
"""


@pytest.mark.long
def test_a_node_exits_when_its_program_is_killed(home: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", HOST],
        env=programs.environ(),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        pids = [int(word) for word in process.stdout.readline().split()]
        assert len(pids) == 5
        process.kill()
    eventually(lambda: all(map(gone, pids)))


# ---------------------------------------------------------------- what does not start


@pytest.mark.long
def test_a_child_that_does_not_start_is_named(home: Path) -> None:
    broken = otp.Supervisor("root", children=[*tree().children, otp.ChildSpec("x", Exits)])
    with pytest.raises(otp.StartError, match=r"node local did not start: root/x: .*no licence"):
        otp.start(broken)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"name": "a/b"}, r"root\.node\.name: 'a/b' is not a valid id"),
        ({"listen": "x"}, r"root\.node\.listen: 'x' is not of the form host:port"),
        ({"peers": {"b": "x"}}, r"root\.node\.peers\.b: 'x' is not of the form host:port"),
    ],
)
def test_wrong_options_are_found_before_anything_starts(
    options: dict[str, Any], message: str, home: Path
) -> None:
    with pytest.raises(otp.SpecError, match=message):
        otp.start(tree(), **options)
    assert not home.exists()


def test_arguments_that_cannot_be_pickled(home: Path) -> None:
    def work(lock: Any) -> None:
        raise AssertionError("never called")

    child = otp.ChildSpec("x", work, args={"lock": threading.Lock()})
    with pytest.raises(otp.StartError, match=r"x did not start: it cannot be sent .*lock"):
        otp.start(otp.Supervisor("root", children=[child]))


def test_an_unknown_option(home: Path) -> None:
    with pytest.raises(TypeError, match="colour"):
        otp.start(tree(), colour="red")


def test_a_file_name_instead_of_a_tree(home: Path) -> None:
    wrong: Any = "supervisors.yaml"
    with pytest.raises(
        otp.SpecError, match=r"^the root must be a Supervisor, not 'supervisors.yaml'; load"
    ):
        otp.start(wrong)


@pytest.mark.parametrize(
    ("mode", "text", "problem"),
    [
        (None, "", "No such file or directory"),
        (0o644, "secret", "other users can read it; run chmod 600"),
        (0o600, " \n", "it is empty"),
    ],
)
def test_an_invalid_authkey_file(
    mode: int | None, text: str, problem: str, tmp_path: Path, home: Path
) -> None:
    file = tmp_path / "key"
    if mode is not None:
        file.write_text(text)
        file.chmod(mode)
    with pytest.raises(otp.StartError, match=problem):
        otp.start(tree(), authkey_file=str(file))
    assert not home.exists()


def test_a_node_that_listens_with_tls_needs_no_authkey_file() -> None:
    options = NodeOptions(
        listen="127.0.0.1:0", tls=TlsFiles(cert="a.pem", key="a.key", ca="ca.pem")
    )
    assert len(start.read_authkey(options)) == start.AUTHKEY_BYTES


def test_the_authkey_is_read_from_its_file(tmp_path: Path) -> None:
    file = tmp_path / "key"
    file.write_text("secret\n")
    file.chmod(0o600)
    assert start.read_authkey(NodeOptions(authkey_file=str(file))) == b"secret"
    alone = start.read_authkey(NodeOptions())
    assert len(alone) == start.AUTHKEY_BYTES
    with pytest.raises(otp.StartError, match="listen: needs authkey_file: or tls:"):
        start.read_authkey(NodeOptions(listen="127.0.0.1:0"))


# ---------------------------------------------------------------- folders and files


def test_a_run_dir_too_long_for_sockets(tmp_path: Path) -> None:
    with pytest.raises(otp.StartError, match="too long for sockets"):
        make_run_dir(NodeOptions(run_dir=str(tmp_path / ("x" * 100))))


def test_a_directory_open_to_other_users_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(RUNS_DIR, str(tmp_path))
    tmp_path.chmod(0o755)
    with pytest.raises(otp.StartError, match="mode 0755 is open to other users"):
        runs_home()


@pytest.mark.long
def test_a_run_dir_can_be_reused_by_one_node_at_a_time(home: Path) -> None:
    folder = home.parent / "mine"
    with otp.start(tree(), run_dir=str(folder)) as node:
        assert node.run_dir == str(folder)
        with raises(otp.StartError, "already running", who=str(folder)):
            otp.start(tree(), run_dir=str(folder))
    with otp.start(tree(), run_dir=str(folder)) as node:
        os.kill(node.pid, signal.SIGKILL)
    with otp.start(tree(), run_dir=str(folder)) as node:
        assert node.count_children().active == 2


def test_the_configuration_is_not_visible_to_other_processes() -> None:
    boot = start.make_config(tree(), name="a", run_dir="/tmp/otp-test-boot", preload=("json",))
    try:
        fd = start.config_file(boot)
        assert os.get_inheritable(fd)
        with os.fdopen(fd, "rb") as file:
            file.seek(0)
            assert msgspec.msgpack.decode(file.read(), type=NodeConfig) == boot
    finally:
        run_marker.remove(boot.run_dir)
    assert (boot.name, boot.preload, boot.root.id) == ("a", ("json",), "root")
    assert boot.sys_path == tuple(sys.path)


def test_a_node_imports_this_package(monkeypatch: pytest.MonkeyPatch) -> None:
    made = with_python_path({"PYTHONPATH": f"/a{os.pathsep}/b", "X": "1"})
    assert (made["X"], made[USER_PYTHONPATH]) == ("1", f"/a{os.pathsep}/b")
    assert made["PYTHONPATH"].split(os.pathsep) == [str(programs.ROOT), "/a", "/b"]


# ---------------------------------------------------------------- a tree that gave up


@pytest.mark.long
def test_errors_say_why_the_tree_gave_up(home: Path, caplog: pytest.LogCaptureFixture) -> None:
    why = "root gave up: a: more than 0 restarts in 5 s"
    children = [otp.ChildSpec("a", programs.Idle)]
    with otp.start(otp.Supervisor("root", children, max_restarts=0)) as node:
        node.kill("a")
        node.process.wait()
        with pytest.raises(otp.NotRunning, match=why):
            node.call("a", None)
        with pytest.raises(otp.NotRunning, match=why):
            node.kill("a")
        assert not caplog.records
    assert [why in record.getMessage() for record in caplog.records] == [True]


@pytest.mark.long
def test_errors_say_that_the_node_was_killed(
    home: Path, otp_start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    node = otp_start(tree())
    node.process.kill()
    node.process.wait()
    with pytest.raises(otp.NotRunning, match="has exited: killed by signal 9"):
        node.cast("counter", None)
    node.close()
    assert "killed by signal 9" in caplog.text


# ---------------------------------------------------------------- one exit, two channels


class Lingering(subprocess.Popen[bytes]):
    """A process that runs until somebody waits for it, and is then killed."""

    def wait(self, timeout: float | None = None) -> int:
        self.kill()
        return super().wait()


Ends = tuple[start.Lifeline, Lingering, socket.socket]


@pytest.fixture
def ends() -> Iterator[Ends]:
    """A lifeline, with the process and the socket of its node, which a test ends one by one."""
    ours, theirs = socket.socketpair()
    with (
        theirs,
        Lingering(["cat"], stdin=subprocess.PIPE) as process,
        closing(start.Lifeline(process, Channel(ours))) as lifeline,
    ):
        assert lifeline.exit_reason() == ""
        yield lifeline, process, theirs


@pytest.mark.parametrize("first", ["process", "socket"])
def test_the_exit_reason_is_the_same_whichever_ends_first(ends: Ends, first: str) -> None:
    lifeline, process, sock = ends
    steps = [process.wait, sock.close] if first == "process" else [sock.close, process.wait]
    for step in (*steps, lifeline.close):
        step()
        assert lifeline.exit_reason() == lifeline.failure() == "killed by signal 9"


def test_the_report_of_a_node_says_more_than_its_exit_code(ends: Ends) -> None:
    lifeline, process, sock = ends
    report = Envelope(INFO, "", "boot", body=encode(NodeExited("root gave up")))
    sock.sendall(with_length(encode(report)))
    process.wait()
    assert lifeline.exit_reason() == "root gave up"


def test_a_kill_is_a_failure_even_if_the_program_hangs_up_first(ends: Ends) -> None:
    lifeline, process, _ = ends
    lifeline.close()
    process.wait()
    assert lifeline.failure() == "killed by signal 9"


def test_a_node_that_this_program_has_stopped_has_no_exit_reason(ends: Ends) -> None:
    lifeline, process, _ = ends
    lifeline.close()
    process.wait()
    assert lifeline.exit_reason() == ""
