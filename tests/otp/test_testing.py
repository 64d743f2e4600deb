from __future__ import annotations

import socket
import tempfile
from collections.abc import Iterator
from importlib.metadata import entry_points
from itertools import count
from pathlib import Path

import pytest

import otp
from otp import testing
from otp.testing import BUFFER_BYTES_MAX, MakeWire, Start, Wire, eventually
from tests.otp.programs import COUNTER, ONLY_OUR_PLUGIN, ROOT, Idle
from tests.support.ports import ports_in_a_row
from tests.support.shared_node import Grow


def test_eventually_returns_the_first_true_value() -> None:
    numbers = count()
    assert eventually(lambda: next(numbers) // 3) == 1
    assert next(numbers) == 4


def test_eventually_names_the_condition_after_a_timeout() -> None:
    with pytest.raises(TimeoutError, match=r"^the door is open: not within 0.02 s; last: 0$"):
        eventually(lambda: 0, within=0.02, what="the door is open")
    with pytest.raises(TimeoutError, match=r"test_eventually.*lambda"):
        eventually(lambda: [], within=0)


@pytest.mark.long
def test_eventually_asks_less_often_in_a_long_wait() -> None:
    numbers = count()
    with pytest.raises(TimeoutError):
        eventually(lambda: next(numbers) < 0, within=0.5)
    assert next(numbers) < 30  # not 100, as with the first interval


def test_eventually_ignores_only_the_given_errors() -> None:
    answers: Iterator[int] = iter([1])

    def once() -> int:
        return next(answers)

    assert eventually(once) == 1
    with pytest.raises(StopIteration):
        eventually(once)
    with pytest.raises(TimeoutError, match="last: StopIteration") as raised:
        eventually(once, within=0.02, ignoring=(StopIteration,))
    assert isinstance(raised.value.__cause__, StopIteration)


def test_eventually_names_an_ignored_error_that_is_false() -> None:
    class Empty(Exception):
        def __len__(self) -> int:
            return 0

    def fail() -> None:
        raise Empty("no rows")

    with pytest.raises(TimeoutError, match="last: Empty: no rows"):
        eventually(fail, within=0, ignoring=(Empty,))


def test_eventually_continues_after_an_ignored_error() -> None:
    numbers = count(-2)
    assert eventually(lambda: 1 // next(numbers) > 0, ignoring=(ZeroDivisionError,))


@pytest.fixture
def project(pytester: pytest.Pytester, home: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A separate project whose tests use the plugin."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    pytester.makepyfile(counter=COUNTER)
    return pytester.path


def _run(
    pytester: pytest.Pytester, code: str, options: tuple[str, ...] = ONLY_OUR_PLUGIN
) -> pytest.RunResult:
    pytester.makepyfile(test_it=f"import otp, os, pytest\nfrom counter import *\n\n{code}")
    return pytester.runpytest_subprocess(*options)


def _plugin() -> tuple[str, ...]:
    """The plugin by its entry point where the package is installed, else by its name."""
    known = any(entry.value == "otp.testing" for entry in entry_points(group="pytest11"))
    return ("-p", "no:cacheprovider", "-p", "no:faker") if known else ONLY_OUR_PLUGIN


def examples(docstring: str) -> str:
    """The indented blocks of a docstring."""
    return "".join(line[4:] for line in docstring.splitlines(True) if line.startswith((" ", "\n")))


@pytest.mark.long
def test_examples_of_the_docstring(pytester: pytest.Pytester, project: Path) -> None:
    assert testing.__doc__ is not None
    _run(pytester, examples(testing.__doc__), _plugin()).assert_outcomes(passed=3)


def test_expect_reports_of_another_node(on_shared_node: Grow, otp_expect: testing.Expect) -> None:
    counter = otp.ChildSpec("counter", Idle)
    node = on_shared_node(otp.Supervisor("root", children=[counter]))
    with otp.Node(node.run_dir) as other, otp_expect(other, otp.ChildStarted) as seen:
        other.kill("counter")
    assert seen.report.path == "root/counter"


@pytest.mark.long
def test_nodes_are_stopped_in_reverse_order(pytester: pytest.Pytester, project: Path) -> None:
    result = _run(
        pytester,
        """
def test_two(otp_start):
    a, b = otp_start(tree, name="a"), otp_start(tree, name="b")
    assert (a.call("counter", Add(1)), b.call("counter", Add(2))) == (1, 2)
    assert {os.path.basename(n.run_dir)[0] for n in (a, b)} == {"a", "b"}
    assert False, "so that the reports are shown"
""",
    )
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        [
            "*[[]a[]] root/counter: started, pid *",
            "*[[]b[]] root/counter: started, pid *",
            "*[[]b[]] root/counter: exited, pid * (shutdown)",
            "*[[]a[]] root/counter: exited, pid * (shutdown)",
        ]
    )


@pytest.mark.long
def test_a_node_that_does_not_stop_gives_a_warning(
    pytester: pytest.Pytester, project: Path
) -> None:
    result = _run(
        pytester,
        """
import signal
from otp.client import start

def test_stuck(otp_start, monkeypatch):
    start.STOP_SECONDS_MAX = 2.0
    well, stuck = otp_start(tree), otp_start(tree)
    os.kill(stuck.pid, signal.SIGSTOP)
    os.kill(well.pid, 0)
""",
    )
    result.assert_outcomes(passed=1, warnings=1)
    result.stdout.fnmatch_lines(["*node * did not stop within 2 s; killed*"])


def test_cleanup_after_a_failed_start(home: Path, otp_start: testing.Start) -> None:
    def broken() -> None:
        raise AssertionError("never called")

    tree = otp.Supervisor("root", children=[otp.ChildSpec("x", broken, args={"n": 1})])
    with pytest.raises(otp.SpecError, match="takes no argument 'n'"):
        otp_start(tree)


SECONDS_MAX = 60.0


class Get(otp.Request[int], frozen=True):
    pass


class One(otp.GenServer):
    def handle_call(self, request: Get, sender: otp.From[int]) -> int:
        return 1


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(SECONDS_MAX)
        yield listener


def ends(wire: Wire, listener: socket.socket) -> tuple[socket.socket, socket.socket]:
    host, port = wire.address.split(":")
    near = socket.create_connection((host, int(port)), timeout=SECONDS_MAX)
    far, _ = listener.accept()
    far.settimeout(SECONDS_MAX)
    return near, far


def address(listener: socket.socket) -> str:
    return f"127.0.0.1:{listener.getsockname()[1]}"


def test_cut_and_heal_a_wire(listener: socket.socket, otp_wire: MakeWire) -> None:
    wire = otp_wire(address(listener))
    near, far = ends(wire, listener)
    with near, far:
        near.sendall(b"hello")
        assert far.recv(100) == b"hello"
        wire.cut()
        near.sendall(b"late")
        far.settimeout(0.05)
        with pytest.raises(TimeoutError):
            far.recv(100)
        far.settimeout(SECONDS_MAX)
        wire.heal()
        assert far.recv(100) == b"late"
        far.sendall(b"and back")
        assert near.recv(100) == b"and back"
        far.close()
        assert near.recv(100) == b""


def test_more_data_than_the_buffer_holds(listener: socket.socket, otp_wire: MakeWire) -> None:
    near, far = ends(otp_wire(address(listener)), listener)
    sent = bytes(range(256)) * (BUFFER_BYTES_MAX // 32)
    near.setblocking(False)
    with near, far:
        view, got = memoryview(sent), bytearray()
        while len(got) < len(sent):
            try:
                view = view[near.send(view) :] if view else view
            except BlockingIOError:
                got += far.recv(65536)
            if not view:
                got += far.recv(65536)
    assert got == sent


def test_break_off_and_reconnect(listener: socket.socket, otp_wire: MakeWire) -> None:
    wire = otp_wire(address(listener))
    near, far = ends(wire, listener)
    with near, far:
        wire.break_off()
        assert (near.recv(100), far.recv(100)) == (b"", b"")
    again, there = ends(wire, listener)
    with again, there:
        again.sendall(b"x")
        assert there.recv(100) == b"x"


def test_wire_to_a_closed_port(otp_wire: MakeWire) -> None:
    wire = otp_wire(f"127.0.0.1:{ports_in_a_row(1)}")
    host, port = wire.address.split(":")
    with socket.create_connection((host, int(port)), timeout=SECONDS_MAX) as sock:
        assert sock.recv(100) == b""


@pytest.mark.long
def test_nodes_reconnect_after_a_partition(
    otp_start: Start, otp_wire: MakeWire, tmp_path: Path
) -> None:
    key = tmp_path / "key"
    key.write_text("secret")
    key.chmod(0o600)
    first = ports_in_a_row(2)
    at = {"a": f"127.0.0.1:{first}", "b": f"127.0.0.1:{first + 1}"}
    there, back = otp_wire(at["b"]), otp_wire(at["a"])

    def start(name: str, peers: dict[str, str]) -> otp.StartedNode:
        tree = otp.Supervisor("root", children=[otp.ChildSpec("one", One)])
        return otp_start(tree, name=name, listen=at[name], peers=peers, authkey_file=str(key))

    a = start("a", {"b": there.address})
    start("b", {"a": back.address})
    eventually(lambda: a.call("one@b", Get()) == 1, ignoring=(otp.NodeDown,))
    with a.expect(otp.PeerDown, "b"):
        there.cut()
        back.cut()
        with pytest.raises(otp.CallTimeout):
            a.call("one@b", Get(), timeout=0.1)
    there.heal()
    back.heal()
    eventually(lambda: a.call("one@b", Get()) == 1, ignoring=(otp.OtpError,))


KEEPS_STOPPED = """
from otp.core.requests import KeepStopped

def is_kept(node):
    return any(row.kept for row in node.processes())

@pytest.mark.parametrize("run", [1, 2])
def test_keep(otp_start, run):
    with otp_start(tree) as node:
        assert not is_kept(node)
        node.control.ask(KeepStopped("counter"))
    assert is_kept(otp_start(tree))

def test_own_folder(otp_start, tmp_path):
    node = otp_start(tree, environ=os.environ | {"OTP_RUNS_DIR": str(tmp_path)})
    node.control.ask(KeepStopped("counter"))
    assert [*tmp_path.glob("stopped-*")]
"""


@pytest.mark.parametrize(
    "variable", ["OTP_RUNS_DIR", pytest.param("XDG_STATE_HOME", marks=pytest.mark.long)]
)
def test_each_test_has_its_own_state_folder(pytester, project, monkeypatch, variable):
    with tempfile.TemporaryDirectory() as real:  # short enough for sockets
        monkeypatch.delenv("OTP_RUNS_DIR", raising=False)
        monkeypatch.setenv(variable, real)
        _run(pytester, KEEPS_STOPPED).assert_outcomes(passed=3)
        assert not [*Path(real).rglob("stopped-*")]
