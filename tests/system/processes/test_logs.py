"""Captured output of real programs, with crashes of the logger."""

from __future__ import annotations

import contextlib
import io
import os
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

import otp
from otp.cli.main import main
from otp.core.tree import LOG_SOCKETS
from otp.telemetry import log_files
from otp.telemetry.log_format import LogLine
from otp.telemetry.logger import LINE_BYTES_MAX
from otp.testing import Start, eventually
from tests.otp.programs import SECONDS_MAX, run_otp
from tests.support.shared_node import Grow, SharedNode
from tests.system import odd_workers as odd
from tests.system import workers as w
from tests.system.help import PATIENCE_SECONDS, freeze, open_files, row, start_problem

SH = "/bin/sh"


def program(id: str, code: str, **options: Any) -> otp.ChildSpec:
    return otp.ChildSpec(id, command=[SH, "-c", code], **({"restart": "temporary"} | options))


def tree(*children: otp.ChildSpec) -> otp.Supervisor:
    return otp.Supervisor("root", max_restarts=1000, children=children)


def printed(node: otp.Node, command: str, *arguments: str) -> str:
    """The output of an `otp` command. It runs in this process, so a test can ask often."""
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO(), write_through=True)) as out:
        main([command, "--run-dir", node.run_dir, *arguments])
    return out.buffer.getvalue().decode()


class Logged:
    """The log files of a node."""

    def __init__(self, folder: str | Path) -> None:
        self._folder = str(folder)

    def lines(self, path: str, *streams: str) -> list[LogLine]:
        name = log_files.find_logs(self._folder).get(path)
        found = log_files.last_lines(self._folder, [name], 10**9) if name else []
        return [line for line in found if line.stream in (streams or ("stdout", "stderr"))]

    def texts(self, path: str, *streams: str) -> list[str]:
        return [line.line for line in self.lines(path, *streams)]

    def ended(self, path: str) -> list[LogLine]:
        """Waits until a child has exited, and returns all its lines."""
        lines = eventually(
            lambda: (
                (found := self.lines(path, "stdout", "stderr", "report"))
                and found[-1].line.startswith("exited")
                and found
            ),
            what=f"the end of {path} is logged",
            within=SECONDS_MAX,
        )
        assert isinstance(lines, list)
        return lines


@contextlib.contextmanager
def streams(write: int, *numbers: int) -> Iterator[None]:
    """Replaces our standard streams, for a node that inherits them."""
    before = [os.dup(number) for number in numbers]
    for number in numbers:
        os.dup2(write, number)
    try:
        yield
    finally:
        for number, fd in zip(numbers, before, strict=True):
            os.dup2(fd, number)
            os.close(fd)


def start_into(file: Path, otp_start: Start, folder: Path, *args: Any, **options: Any) -> Any:
    """As `start`, with stdout and stderr in a file."""
    with file.open("wb") as stream, streams(stream.fileno(), 1, 2):
        return start(otp_start, folder, *args, **options)


def start(otp_start: Start, folder: Path, spec: otp.Supervisor, **options: Any) -> Any:
    logs = otp.LogOptions(dir=str(folder), **({"output": "none"} | options))
    return otp_start(spec, logs=logs)


@pytest.fixture(scope="module")
def captured(
    no_orphans: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[SharedNode, Logged]]:
    """A node that captures output, and its log files. Each test needs other names of children."""
    folder = tmp_path_factory.mktemp("logs")
    logs = otp.LogOptions(dir=str(folder), output="none", max_bytes="1M")
    with contextlib.closing(SharedNode(logs=logs)) as shared:
        yield shared, Logged(folder)


@pytest.fixture
def logged(captured: tuple[SharedNode, Logged]) -> Iterator[Logged]:
    yield captured[1]
    captured[0].clear()


@pytest.fixture
def grow(captured: tuple[SharedNode, Logged], logged: Logged) -> Grow:
    """Starts a tree on the node of `logged`."""
    return captured[0].grow


@pytest.mark.long
def test_every_line_is_shown_and_logged_in_order(otp_start: Start, tmp_path: Path) -> None:
    code = "echo one; echo two >&2; printf '\\377\\000 bin\\r\\n'; printf 'no end'; exit 3"
    children = (program("a", code), program("longer", "echo hello; sleep 0.2 & echo bye"))
    stdout = tmp_path / "stdout"
    node = start_into(stdout, otp_start, tmp_path / "logs", tree(*children), output="terminal")
    logged = Logged(tmp_path / "logs")
    lines = logged.ended("root/a")
    assert sorted(logged.texts("root/a", "stdout")) == sorted(["one", "\\xff\x00 bin", "no end"])
    assert logged.texts("root/a", "stderr") == ["two"]
    assert lines[-1].line.endswith("exit code 3)")
    assert [line.at for line in lines] == sorted(line.at for line in lines)
    logged.ended("root/longer")
    assert logged.texts("root/longer") == ["hello", "bye"]
    node.close()
    shown = stdout.read_text().splitlines()
    assert [line for line in shown if line.startswith("a ") and "two" not in line] == [
        "a            | one",
        "a            | \\xff? bin",
        "a            | no end",
    ]
    assert "longer       | bye" in shown
    assert Path(tmp_path / "logs").exists() and not os.path.exists(node.run_dir)


@pytest.mark.long
def test_the_log_files_of_a_run_are_removed_at_its_end(otp_start: Start) -> None:
    node = otp_start(tree(program("a", "echo hi")), logs=otp.LogOptions(output="none"))
    folder = os.path.join(node.run_dir, "logs")
    Logged(folder).ended("root/a")
    assert os.stat(folder).st_mode & 0o077 == 0
    node.close()
    assert not os.path.exists(node.run_dir)


@pytest.mark.long
def test_the_output_of_workers_and_their_subprocesses_is_captured(
    grow: Grow, logged: Logged
) -> None:
    talker, namesake = otp.ChildSpec("talks", odd.talks), otp.ChildSpec("logger", w.Counter)
    node = grow(tree(talker, namesake))
    assert node.kill("logger", signal=0) == node.call("logger", w.Pid())
    eventually(lambda: len(logged.texts("root/talks")) >= 4)
    spoken = {"by print", "by stderr", "by a program", "a daemon", "WARNING shop: by logging"}
    eventually(lambda: set(logged.texts("root/talks")) == spoken)
    assert row(node, "root/talks").state == "running"


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="only root can change its user")
@pytest.mark.parametrize("way", ["user", "setpriv"])
def test_another_user_can_open_the_output(grow: Grow, logged: Logged, way: str) -> None:
    """Many shell scripts write to /dev/stderr. Some programs that root starts change their user."""
    code = "id -u >/dev/stdout; echo problem >/dev/stderr"
    if way == "setpriv":
        code = f"exec setpriv --reuid=65534 --clear-groups {SH} -c '{code}'"
    grow(tree(program(f"opens-{way}", code, user="65534" if way == "user" else None)))
    found = {(line.stream, line.line) for line in logged.ended(f"root/opens-{way}")}
    assert {("stdout", "65534"), ("stderr", "problem")} <= found


@pytest.mark.long
def test_without_capture_there_is_no_logger(otp_start: Start) -> None:
    for logs in (None, otp.LogOptions(output="inherit")):
        node = otp_start(tree(otp.ChildSpec("c", w.Counter)), logs=logs)
        assert {info.type for info in node.processes()} >= {"mailroom", "worker"}
        assert not any(info.type == "logger" for info in node.processes())
        ours = os.readlink("/proc/self/fd/1")
        assert os.readlink(f"/proc/{node.call('c', w.Pid())}/fd/1") == ours
        node.close()


@pytest.mark.long
def test_a_flood_and_an_endless_line_do_not_affect_other_children(
    otp_start: Start, tmp_path: Path
) -> None:
    flood = "yes 0123456789 | head -c 1100000; head -c 100000 /dev/zero | tr '\\0' x"
    quiet = "while :; do echo tick; sleep 0.02; done"
    spec = tree(program("flood", flood), program("quiet", quiet))
    start(otp_start, tmp_path, spec, max_bytes="64K", files=3)
    logged = Logged(tmp_path)
    lines = logged.ended("root/flood")
    assert lines[-2].line == "x" * 100_000
    sizes = [file.stat().st_size for file in tmp_path.glob("root@flood.log*")]
    assert len(sizes) == 3 and max(sizes) < 200_000
    eventually(lambda: len(logged.texts("root/quiet")) > 2)


@pytest.mark.long
def test_the_start_of_a_program_comes_before_its_first_line(grow: Grow, logged: Logged) -> None:
    names = [f"quick{number}" for number in range(12)]
    grow(
        tree(*(otp.ChildSpec(name, command=["echo", "hi"], restart="temporary") for name in names))
    )
    for name in names:
        started, line, _ = logged.ended(f"root/{name}")
        assert started.line.startswith("started") and line.line == "hi"


def test_a_raw_file_has_only_what_the_program_writes(
    grow: Grow, logged: Logged, tmp_path: Path
) -> None:
    file = tmp_path / "access.log"
    logs = {"file": str(file), "format": "raw", "mode": "0644", "max_bytes": "infinity"}
    code = r"printf 'GET /\r\n'; printf '\303\n' >&2; printf 'ready now\r\n'; exec sleep 1000"
    grow(tree(program("access", code, logs=logs, ready={"log": "now$"})))
    written = {b"GET /\r\n", b"\xc3\n", b"ready now\r\n"}
    eventually(lambda: {*file.read_bytes().splitlines(keepends=True)} == written)
    assert file.stat().st_mode & 0o777 == 0o644
    assert {*logged.texts("root/access")} == {"GET /", r"\xc3", "ready now"}


@pytest.mark.long
def test_a_flood_is_completely_in_the_log_file(grow: Grow, logged: Logged) -> None:
    grow(tree(program("flood", "seq 1 20000")))
    logged.ended("root/flood")
    assert logged.texts("root/flood") == [str(number) for number in range(1, 20001)]


def test_no_unread_line_is_lost_when_the_logger_is_killed(
    grow: Grow, logged: Logged, tmp_path: Path
) -> None:
    os.mkfifo(tmp_path / "gate")
    quick = program("quick", "read x <gate; seq 3; exit 7", cwd=str(tmp_path))
    code = "for i in 1 2 3; do read x <gate$i; echo $i; touch printed$i; done; exec sleep 1000"
    numbers = ["1", "2", "3"]
    for number in numbers:
        os.mkfifo(tmp_path / f"gate{number}")
    node = grow(tree(quick, program("slow", code, cwd=str(tmp_path))))

    freeze(node, "logger")
    with node.expect(otp.ChildExited, "root/quick") as exited:
        (tmp_path / "gate").write_text("go\n")
    assert exited.report.reason.text == "exit code 7"

    # A line that it has read but not written would die with it, so it is frozen for each new one.
    for number in numbers:
        freeze(node, "logger")
        (tmp_path / f"gate{number}").write_text("go\n")
        eventually((tmp_path / f"printed{number}").exists)
        with node.expect(otp.ChildStarted, "otp/logger"):
            node.kill("logger")
        eventually(lambda number=number: number in logged.texts("root/slow"))
        logged.ended("root/quick")

    assert logged.texts("root/quick") == numbers
    assert logged.texts("root/slow") == numbers
    eventually(lambda: open_files(node.pid) < 30, what="the pipes of the dead are closed")


@pytest.mark.long
def test_earlier_lines_stay_when_the_zygote_is_killed(otp_start: Start, tmp_path: Path) -> None:
    spec = program("a", "echo $$; sleep 1000", restart="permanent")
    node = start(otp_start, tmp_path, tree(spec))
    logged = Logged(tmp_path)
    eventually(lambda: len(logged.texts("root/a")) == 1)
    before = row(node, "root/a").pid
    with node.expect(otp.ChildStarted, "root/a"):
        node.kill("zygote")
    assert not psutil.pid_exists(before)
    eventually(lambda: len(logged.texts("root/a")) == 2)
    assert logged.texts("root/a") == [str(before), str(row(node, "root/a").pid)]


@pytest.mark.long
def test_a_line_up_to_the_limit_is_one_record(grow: Grow, logged: Logged) -> None:
    code = "head -c 1000000 /dev/zero | tr '\\0' x; echo; head -c 1100000 /dev/zero | tr '\\0' y"
    grow(tree(program("long", code)))
    logged.ended("root/long")
    whole, start, end = logged.texts("root/long")
    assert whole == "x" * 1_000_000
    assert start == "y" * LINE_BYTES_MAX + " [cut]"
    assert end == "y" * (1_100_000 - LINE_BYTES_MAX)


@pytest.mark.long
def test_a_deleted_log_folder_is_made_again(otp_start: Start, tmp_path: Path) -> None:
    folder = tmp_path / "logs"
    node = start(otp_start, folder, tree(program("a", "while :; do echo tick; sleep 0.02; done")))
    logged = Logged(folder)
    eventually(lambda: logged.texts("root/a"))
    follow = subprocess.Popen(
        [sys.executable, "-m", "otp", "logs", "-f", "a", "--run-dir", node.run_dir],
        stdout=subprocess.PIPE,
    )
    assert follow.stdout is not None
    with follow, follow.stdout:
        assert follow.stdout.readline()
        folder.rename(tmp_path / "moved")
        eventually(lambda: logged.texts("root/a"), ignoring=(FileNotFoundError,))
        for _ in range(200):  # more lines than the first 100
            assert b"tick" in follow.stdout.readline()
        follow.terminate()


@pytest.mark.long
def test_a_log_folder_that_cannot_be_made_is_reported_once(
    otp_start: Start, tmp_path: Path
) -> None:
    parent, stdout = tmp_path / "parent", tmp_path / "stdout"
    talks = program("a", "while :; do echo tick; sleep 0.02; done")
    node = start_into(stdout, otp_start, parent / "logs", tree(talks), output="json")
    eventually(lambda: stdout.read_bytes().count(b"tick") > 2)
    with node.expect(otp.NodeFault) as fault:
        parent.rename(tmp_path / "moved")
    assert fault.report.text.startswith("cannot write log files: No such file")
    shown = run_otp("logs", "--run-dir", node.run_dir).stderr
    assert "output is missing: cannot write log files: No such file" in shown
    seen = stdout.read_bytes().count(b"tick")
    eventually(lambda: stdout.read_bytes().count(b"tick") > seen + 5)
    assert row(node, "root/a").state == "running"


@pytest.mark.long
def test_children_run_on_when_the_output_of_the_node_is_not_read(
    otp_start: Start, tmp_path: Path
) -> None:
    """The stdout and stderr of the node are a full pipe, and a child continues to write."""
    read, write = os.pipe()
    os.set_blocking(write, False)
    while True:
        try:
            os.write(write, b"x" * 4096)
        except BlockingIOError:
            break
    os.set_blocking(write, True)
    with streams(write, 1, 2):
        spec = tree(otp.ChildSpec("c", w.Counter), program("a", "seq 1 30000", restart="permanent"))
        node = start(otp_start, tmp_path, spec, output="terminal", files=2)
    for _ in range(20):
        with node.expect(otp.ChildStarted, "root/c"):
            node.kill("c")
    logged = Logged(tmp_path)
    # The child waits for a reader for a short time, and then continues.
    eventually(lambda: "30000" in logged.texts("root/a"), within=20)
    node.close()
    for fd in (read, write):
        os.close(fd)


@pytest.mark.long
def test_the_last_output_comes_before_the_report_of_the_exit(
    otp_start: Start, tmp_path: Path
) -> None:
    stdout, spec = tmp_path / "stdout", tree(otp.ChildSpec("x", odd.Raises))
    with pytest.raises(otp.StartError):
        start_into(stdout, otp_start, tmp_path / "logs", spec, output="terminal")
    lines = stdout.read_text().splitlines()
    last_words = next(i for i, line in enumerate(lines) if "RuntimeError: no such luck" in line)
    report = next(i for i, line in enumerate(lines) if "root/x: did not start" in line)
    assert last_words < report


READY = {"log": r"listening on \d+", "timeout": 10}


@pytest.mark.long
def test_a_readiness_probe_waits_for_a_line(grow: Grow, logged: Logged, tmp_path: Path) -> None:
    code = "echo starting; read x <gate; echo listening on 80 >&2; echo more; sleep 1000"
    os.mkfifo(tmp_path / "gate")
    server = program("server", code, cwd=str(tmp_path), ready=READY, restart="permanent")
    started: list[Any] = []
    starting = threading.Thread(
        target=lambda: started.append(grow(tree(server, program("next", "true"))))
    )
    starting.start()
    eventually(lambda: logged.texts("root/server") == ["starting"], ignoring=(FileNotFoundError,))
    assert not logged.lines("root/next", "report") and starting.is_alive()
    (tmp_path / "gate").write_text("go\n")
    starting.join(PATIENCE_SECONDS)
    logged.ended("root/next")
    (node,) = started
    with node.expect(otp.ChildExited, "root/server"):
        node.kill("server")
    with node.expect(otp.ChildStarted, "root/server"):
        (tmp_path / "gate").write_text("go\n")


@pytest.mark.long
def test_a_log_readiness_probe_works_without_captured_output(
    otp_start: Start, tmp_path: Path
) -> None:
    stdout = tmp_path / "stdout"
    children = (program("a", "echo listening on 80; sleep 1000", ready=READY), program("b", "true"))
    with stdout.open("wb") as stream, streams(stream.fileno(), 1, 2):
        node = otp_start(tree(*children))
    assert stdout.read_text().splitlines().count("listening on 80") == 1
    assert row(node, "root/a").state == "running"
    assert not os.path.exists(os.path.join(node.run_dir, "logs"))
    node.close()
    plain = otp_start(otp.Supervisor("root"))
    with pytest.raises(otp.SupervisorError, match="needs a node that captures output"):
        plain.start_child("/", program("late", "true", ready=READY))


@pytest.mark.long
def test_a_start_fails_if_the_line_does_not_come(grow: Grow) -> None:
    child = program("never", "echo down; sleep 1000", ready={"log": "up", "timeout": "200ms"})
    assert "no line matched 'up'" in start_problem(grow(tree()), child)


OWN_FILES = """
id: shop
give_up: wait 1m
node: {{name: {name}, logs: {{output: none, mode: "0640", max_bytes: 64K}}}}
children:
  - id: web
    command: [sh, -c, "echo serving; echo oops >&2; exec sleep 1000"]
    logs: {{file: own/web.log}}
  - id: pool
    replicas: 2
    command: [sh, -c, "echo hello from {{replica}}; exec sleep 1000"]
    logs: {{file: pool.log, files: 2}}
  - id: each
    replicas: 2
    command: [sh, -c, "seq 1 20000; exec sleep 1000"]
    logs: {{file: "each-{{replica}}.log", files: 3}}
  - id: lost
    command: [sh, -c, "while :; do echo tick; sleep 0.02; done"]
    logs: {{file: no/such/folder/lost.log}}
  - {{id: plain, command: [sh, -c, "echo as usual; exec sleep 1000"]}}
"""


@pytest.mark.long
def test_children_have_log_files_of_their_own(otp_start: Start, tmp_path: Path) -> None:
    (tmp_path / "shop.yaml").write_text(OWN_FILES.format(name=f"own{os.getpid()}"))
    node = otp_start(otp.load(tmp_path / "shop.yaml"))

    def shown(*arguments: str) -> list[str]:
        return printed(node, "logs", *arguments).splitlines()

    eventually(lambda: any("as usual" in line for line in shown("--since", "1h", "plain")))
    eventually(lambda: any("20000" in line for line in shown("each/1")))
    assert {line.rpartition("| ")[2] for line in shown("web", "pool")} >= {
        *("serving", "oops", "hello from 0", "hello from 1")
    }
    assert (tmp_path / "own" / "web.log").stat().st_mode & 0o777 == 0o640
    assert (tmp_path / "pool.log").read_text().count("hello from") == 2
    for number in range(2):
        sizes = [file.stat().st_size for file in tmp_path.glob(f"each-{number}.log*")]
        assert len(sizes) == 3 and max(sizes) <= 64 * 1024
    fault = f"cannot write log files: No such file or directory ({tmp_path}/no/such/folder)"
    assert printed(node, "events").count(fault) == 1
    assert row(node, "shop/lost").state == "running"


@pytest.mark.long
def test_a_child_has_its_log_file_also_if_the_node_captures_nothing(
    otp_start: Start, tmp_path: Path
) -> None:
    file, stdout = tmp_path / "a.log", tmp_path / "stdout"
    children = (program("a", "echo hello", logs={"file": str(file)}), program("b", "echo other"))
    with stdout.open("wb") as stream, streams(stream.fileno(), 1, 2):
        otp_start(tree(*children))
    eventually(lambda: '"line":"hello"' in file.read_text(), ignoring=(FileNotFoundError,))
    eventually(lambda: {"hello", "other"} <= {*stdout.read_text().splitlines()})
    assert "other" not in file.read_text()


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """A socket that stands for journald and syslog. It does not exist until it is bound."""
    for name in ("journald", "syslog"):
        monkeypatch.setitem(LOG_SOCKETS, name, str(tmp_path / "daemon"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.settimeout(SECONDS_MAX)
        yield sock


@pytest.mark.long
def test_lines_reach_journald_in_order(
    otp_start: Start, tmp_path: Path, daemon: socket.socket
) -> None:
    daemon.bind(str(tmp_path / "daemon"))
    start(otp_start, tmp_path / "logs", tree(program("a", "seq 1 500")), output="journald")
    entries = [daemon.recv(1000).decode() for _ in range(500)]
    assert all("OTP_CHILD=root/a\n" in entry for entry in entries)
    found = [entry.partition("MESSAGE=")[2] for entry in entries]
    assert found == [f"{number}\n" for number in range(1, 501)]


def read_to_the_end(daemon: socket.socket) -> None:
    """Reads until the last line that a program writes when it is stopped."""
    while not daemon.recv(10_000).endswith(b" ticks: bye"):
        pass


@pytest.mark.long
def test_children_run_on_while_syslog_is_away(
    otp_start: Start, tmp_path: Path, daemon: socket.socket
) -> None:
    flood = program("flood", "seq 1 100000; echo the end")
    ticks = program("ticks", "trap 'echo bye; exit' TERM; while :; do echo tick; sleep 0.02; done")
    node = start(otp_start, tmp_path / "logs", tree(flood, ticks), output="syslog")
    logged = Logged(tmp_path / "logs")
    assert logged.ended("root/flood")[-2].line == "the end"
    daemon.bind(str(tmp_path / "daemon"))
    reader = threading.Thread(target=read_to_the_end, args=[daemon], daemon=True)
    reader.start()

    def faults() -> list[str]:
        events = printed(node, "events").splitlines()
        return [line for line in events if "syslog" in line]

    eventually(lambda: len(faults()) == 2, within=SECONDS_MAX)
    cannot, lost = faults()
    assert "cannot write to syslog: No such file or directory" in cannot
    assert re.search(r"syslog is accepting lines again; \d{4,5} lines were lost", lost)
    node.close()
    reader.join(SECONDS_MAX)
    assert not reader.is_alive(), "the last line before the exit is sent, too"
