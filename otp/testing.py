"""The pytest plugin: fixtures that start nodes, inject faults, and cut the network.

    def test_a_killed_counter_is_restarted(otp_start):
        node = otp_start(tree)
        with node.expect(otp.ChildStarted, "counter") as started:
            before = node.kill("counter")
        assert started.report.pid != before

    def test_a_call_to_a_hung_counter_times_out(otp_start):
        node = otp_start(tree)
        node.hang("counter")
        with pytest.raises(otp.CallTimeout):
            node.call("counter", Add(1), timeout=0.1)

    def test_the_supervisor_does_not_give_up_after_a_crash(otp_start):
        node = otp_start(tree)
        with node.expect(otp.ChildStarted, "counter", never=[otp.GaveUp]):
            node.crash("counter")

pytest loads the plugin automatically once otp is installed.

`otp_start` starts a tree. Its node also has `freeze`, `thaw`, `hang` and `crash`. After the test,
the node is stopped, and frozen or hung processes are cleaned up.

`otp_disk_path` is an empty folder on a disk, even where `tmp_path` is in RAM.

`otp_expect` waits for reports of any node.

`otp_wire("127.0.0.1:7002")` is a TCP proxy that can simulate a network partition. Another node
connects through it if its peers contain `wire.address`.

`eventually(condition)` waits until a condition is true. Tests never need `sleep`.

`DurableKit` runs durable actors without a node, on a clock that the test moves.

`bench(tree)` measures how fast a tree recovers, as `otp bench` does.
"""

from __future__ import annotations

import contextlib
import os
import selectors
import socket
import tempfile
import threading
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, TypeAlias

import psutil

from otp.bench import results
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.expect import EXPECT_SECONDS, Expected, Wanted
from otp.client.start import StartedNode, launch
from otp.core.errors import NoProcess, OtpError
from otp.core.messages import Address, wire_address
from otp.core.network import tcp
from otp.core.reports import Report
from otp.core.status.states import pids_of
from otp.core.system.disks import OVERLAY_VARIABLE, TEST_FOLDER_VARIABLE, is_on_disk, is_on_overlay
from otp.core.system.requirements import check_can_start, platform_problem
from otp.core.text import split_host_port
from otp.durable import testing
from otp.spec.tree import Supervisor
from otp.supervisor.state_file import TEST_STATE_VARIABLE, state_folder
from otp.zygote import faults

try:
    import pytest
    from pytest import fixture as _fixture
except ModuleNotFoundError:  # only the fixtures need it, and only pytest calls them

    def _fixture(function: Any = None, **_: Any) -> Any:  # type: ignore[no-redef]
        return function or _fixture


BenchResult: TypeAlias = results.BenchResult
ChildResult: TypeAlias = results.ChildResult
DurableKit: TypeAlias = testing.DurableKit
Kill: TypeAlias = results.Kill

BUFFER_BYTES_MAX = 256 * 1024
"""Buffer per direction; when it is full, the sender must wait."""
READ_BYTES = 64 * 1024
_CONNECT_SECONDS_MAX = 60.0


class _End:
    """One end of a connection. `unsent` holds the bytes from the other end."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self.sock, self.unsent = sock, bytearray()
        self.other: _End


class Wire:
    """A TCP proxy from `address` to the address `to`, which can simulate a network partition."""

    def __init__(self, to: str) -> None:
        self._to = split_host_port(to)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.setblocking(False)
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._selector = selectors.DefaultSelector()
        self._ends: set[_End] = set()
        self._lock = threading.Lock()
        self._cut = self._closing = False
        self._woken, self._wake = socket.socketpair()
        self._selector.register(self._woken, selectors.EVENT_READ)
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._thread = threading.Thread(target=self._run, name=f"otp-wire-{to}", daemon=True)
        self._thread.start()

    def cut(self) -> None:
        """Starts a partition: connections stay open, but no data arrives in either direction."""
        with self._lock:
            self._cut = True
            self._watch_all()

    def heal(self) -> None:
        """Ends the partition; data that was sent during it arrives first."""
        with self._lock:
            self._cut = False
            self._watch_all()
        self._wake.send(b".")

    def break_off(self) -> None:
        """Closes all connections, as if the other process had exited; new ones are accepted."""
        with self._lock:
            for end in list(self._ends):
                self._drop(end)

    def close(self) -> None:
        """Closes all connections and stops the proxy."""
        with self._lock:
            self._closing = True
        self._wake.send(b".")
        self._thread.join()
        self._selector.close()
        self._woken.close()
        self._wake.close()

    # ------------------------------------------------------------ the thread

    def _run(self) -> None:
        try:
            while not self._closing:
                for key, events in self._selector.select():
                    with self._lock:
                        self._serve(key, events)
        finally:  # also after an exception, which would otherwise look like a partition
            self._listener.close()
            self.break_off()

    def _serve(self, key: selectors.SelectorKey, events: int) -> None:
        if key.fileobj is self._woken:
            self._woken.recv(READ_BYTES)
        elif key.fileobj is self._listener:
            self._accept()
        elif key.data in self._ends and not self._cut:
            self._forward(key.data, events)

    def _accept(self) -> None:
        try:
            sock, _ = self._listener.accept()
        except OSError:  # the client has already disconnected
            return
        try:
            target = tcp.connect(*self._to, _CONNECT_SECONDS_MAX)
        except OSError:  # nothing listens at the target; the client sees a closed connection
            sock.close()
            return
        near, far = _End(sock), _End(target)
        near.other, far.other = far, near
        for end in (near, far):
            self._ends.add(end)
            self._selector.register(end.sock, selectors.EVENT_READ, end)
        self._watch_all()

    def _forward(self, end: _End, events: int) -> None:
        try:
            if events & selectors.EVENT_READ:
                data = end.sock.recv(READ_BYTES)
                if not data:
                    self._drop(end)
                    return
                end.other.unsent += data
            for side in (end, end.other):
                if side.unsent:
                    with contextlib.suppress(BlockingIOError):
                        del side.unsent[: side.sock.send(side.unsent)]
                self._watch(side)
        except BlockingIOError:
            return
        except OSError:
            self._drop(end)

    def _watch_all(self) -> None:
        for end in self._ends:
            self._watch(end)

    def _watch(self, end: _End) -> None:
        """Selects the events to wait for: none during a partition."""
        wanted = selectors.EVENT_READ if len(end.other.unsent) < BUFFER_BYTES_MAX else 0
        wanted |= selectors.EVENT_WRITE if end.unsent else 0
        known = end.sock.fileno() in self._selector.get_map()
        if self._cut or not wanted:
            if known:
                self._selector.unregister(end.sock)
        elif known:
            self._selector.modify(end.sock, wanted, end)
        else:
            self._selector.register(end.sock, wanted, end)

    def _drop(self, end: _End) -> None:
        for side in (end, end.other):
            if side in self._ends:
                self._ends.remove(side)
                if side.sock.fileno() in self._selector.get_map():
                    self._selector.unregister(side.sock)
                side.sock.close()


EVENTUALLY_SECONDS = 10.0
"""Default timeout of `eventually`; long, because a busy machine is not an error."""
POLL_SECONDS = 0.005
"""`eventually` evaluates the condition at this interval at first."""
POLL_SHARE, POLL_SECONDS_MAX = 0.2, 0.1
"""Later it pauses for this share of the time so far, to leave the CPU to what it waits for."""


class BreakableNode(StartedNode):
    """The node from `otp_start`, whose processes can be frozen, hung and crashed.

    `path` is an address as in `kill`: a path, a registered name, a pid, `mailroom`, `zygote`, or
    `node`.
    """

    _frozen: dict[str, list[psutil.Process]]
    _hung: list[psutil.Process]

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._frozen, self._hung = {}, []

    def freeze(self, path: Address) -> int:
        """Stops a process and its descendants with SIGSTOP, and returns its OS pid.

        Frozen processes keep their sockets and memory, but do not respond: calls time out, and a
        supervisor kills them after their `shutdown` time. Raises NoProcess.
        """
        path = wire_address(path)
        top = psutil.Process(self.pid if path == "node" else self.kill(path, signal=0))
        frozen = self._frozen.setdefault(path, [])

        def all_stopped() -> bool:
            for process in _subtree(top):  # repeated, because it may be forking
                if process not in frozen:
                    frozen.append(process)
                    _unless_exited(process.suspend)
            return all(map(_is_stopped, frozen))

        eventually(all_stopped, what=f"{path} is frozen")
        return top.pid

    def thaw(self, path: Address) -> None:
        """Resumes the processes that `freeze` stopped. Raises NoProcess if `path` is not frozen."""
        path = wire_address(path)
        if path not in self._frozen:
            raise NoProcess(what="thaw", to=path)
        for process in reversed(self._frozen.pop(path)):
            _unless_exited(process.resume)

    def hang(self, path: Address) -> int:
        """Blocks the main thread of a worker forever, and returns its OS pid.

        The worker stops responding, even to a shutdown, until it is killed. Its other threads keep
        running. Raises ValueError for a program, which has no signal handler for this.
        """
        pid = self._inject(path, faults.HANG)
        self._hung.append(psutil.Process(pid))
        eventually(lambda: faults.is_hung(pid), what=f"{path} hangs")
        return pid

    def crash(self, path: Address) -> int:
        """Raises `InjectedCrash` in the main thread of a worker, and returns its OS pid.

        The effect is the same as for any crash: `terminate` runs, waiting callers get ServerDown,
        and the supervisor restarts the worker. Raises ValueError for a program.
        """
        return self._inject(path, faults.CRASH)

    def heal(self) -> None:
        """Thaws all frozen processes and kills all hung ones."""
        for path in reversed(list(self._frozen)):
            self.thaw(path)
        for process in self._hung:
            _unless_exited(process.kill)
        self._hung.clear()

    def close(self) -> None:
        """Stops the node, without waiting for frozen or hung processes."""
        self.hang_up()  # first, so that the node does not restart what `heal` kills
        self.heal()
        super().close()

    def _inject(self, path: Address, fault: int) -> int:
        """Sends the signal `fault` to a worker, whose handler then hangs or crashes."""
        pid = self.kill(path, signal=0)
        kind = next((row.type for row in self.processes() if pid in pids_of(row)), "worker")
        if kind not in ("worker", "mailroom"):
            raise ValueError(
                f"{path} is a {kind}; only workers can hang or crash: use freeze or kill"
            )
        return self.kill(path, signal=fault)


def _unless_exited(action: Callable[[], None]) -> None:
    with contextlib.suppress(psutil.NoSuchProcess):
        action()


def _subtree(top: psutil.Process) -> list[psutil.Process]:
    try:
        return [top, *top.children(recursive=True)]
    except psutil.NoSuchProcess:
        return []


def _is_stopped(process: psutil.Process) -> bool:
    try:
        return process.status() in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return True


class Start(Protocol):
    """Type of the fixture `otp_start`."""

    def __call__(self, tree: Supervisor, *, log: str = "text", **options: Any) -> BreakableNode: ...


class HasRunDir(Protocol):
    """A node from `otp.start`, `otp.aio.start` or `otp.Node(run_dir)`."""

    @property
    def run_dir(self) -> str: ...


class Expect(Protocol):
    """Type of the fixture `otp_expect`."""

    def __call__(
        self,
        node: HasRunDir,
        *wanted: Wanted,
        never: Sequence[Wanted] = (),
        timeout: float = EXPECT_SECONDS,
    ) -> Expected[Report]: ...


DISK_FOLDER = "/var/tmp"
"""The usual place for temporary files that survive a reboot."""


@_fixture(scope="session")
def _otp_disk_root(pytestconfig: pytest.Config) -> Iterator[str]:
    """A folder on a disk. It lasts for the session, so it outlives the nodes of all fixtures."""
    places = (DISK_FOLDER, str(pytestconfig.rootpath))
    usable = [place for place in places if is_on_disk(place) and os.access(place, os.W_OK)]
    if not usable:
        problem = f"neither {' nor '.join(places)} is a writable folder on a disk"
        pytest.fail(f"otp_disk_path: {problem}; set TMPDIR to one", pytrace=False)
    with tempfile.TemporaryDirectory(prefix="otp-tests-", dir=usable[0]) as root:
        yield root


@_fixture
def otp_disk_path(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Returns a new, empty folder on a disk, for durable children of `otp.start` or `otp run`.

    Where `tmp_path` is in RAM, the folder is in /var/tmp, or else in your project, and is deleted
    when pytest ends.
    """
    if is_on_disk(tmp_path_factory.getbasetemp()):
        folder = tmp_path_factory.mktemp("otp-disk")
    else:
        folder = Path(tempfile.mkdtemp(dir=request.getfixturevalue("_otp_disk_root")))
    if is_on_overlay(str(folder)):
        request.getfixturevalue("monkeypatch").setenv(OVERLAY_VARIABLE, "1")
    return folder


_USERS_ENVIRON = dict(os.environ)
"""The environment from before any test has changed it."""


def _moves_state_folder(environ: Mapping[str, str]) -> bool:
    """Whether a test has chosen a state folder, perhaps to prepare or inspect its files."""
    unchanged = {name: value for name, value in _USERS_ENVIRON.items() if name in environ}
    return state_folder(environ) != state_folder(unchanged)


@_fixture
def otp_start(request: pytest.FixtureRequest) -> Iterator[Start]:
    """Starts trees like `otp.start`; stops all nodes after the test, in reverse order.

    Reports go to stderr, so pytest shows them if the test fails. A node that does not stop in time
    is killed, which gives a warning. Durable children may use `tmp_path`, even if it is in RAM.

    The nodes of a test share a temporary state folder, unless the test sets a variable that moves
    it. So `otp stop --keep` affects neither other tests nor your real nodes.
    """
    nodes: list[BreakableNode] = []
    variables = {faults.VARIABLE: "1", OVERLAY_VARIABLE: "1"}
    # pytest may run without its plugin `tmpdir`, or without any folder that it can write to.
    with contextlib.suppress(pytest.FixtureLookupError, OSError):
        temporary = request.getfixturevalue("tmp_path_factory").getbasetemp()
        if not is_on_disk(temporary):
            variables[TEST_FOLDER_VARIABLE] = os.path.realpath(temporary)
    own_state = {}
    if not platform_problem():  # elsewhere, no node can start
        with contextlib.suppress(OSError):
            state = tempfile.TemporaryDirectory(prefix="otp-state-", ignore_cleanup_errors=True)
            request.addfinalizer(state.cleanup)
            own_state[TEST_STATE_VARIABLE] = state.name

    def start(tree: Supervisor, *, log: str = "text", **options: Any) -> BreakableNode:
        environ = {**options.pop("environ", os.environ), **variables}
        if not _moves_state_folder(environ):
            environ |= own_state
        nodes.append(launch(BreakableNode, tree, log=log, environ=environ, **options))
        return nodes[-1]

    yield start
    problems = [problem for node in reversed(nodes) if (problem := _stop(node))]
    for problem in problems:
        warnings.warn(problem, stacklevel=1)


@_fixture
def otp_expect() -> Expect:
    """Waits for reports of any node: `with otp_expect(node, (ChildExited, "a"), GaveUp):`.

    The reports may arrive in any order. A report in `never` raises Unexpected.
    """

    def expect(
        node: HasRunDir,
        *wanted: Wanted,
        never: Sequence[Wanted] = (),
        timeout: float = EXPECT_SECONDS,
    ) -> Expected[Report]:
        return Expected(ControlConnection.of(node.run_dir), wanted, never=never, timeout=timeout)

    return expect


class MakeWire(Protocol):
    """Type of the fixture `otp_wire`."""

    def __call__(self, to: str) -> Wire: ...


@_fixture
def otp_wire() -> Iterator[MakeWire]:
    """Creates TCP proxies that simulate network partitions; closes them after the test."""
    wires: list[Wire] = []

    def make(to: str) -> Wire:
        wires.append(Wire(to))
        return wires[-1]

    yield make
    for wire in wires:
        wire.close()


def _stop(node: StartedNode) -> str:
    """Stops a node and returns the error message, so that the other nodes are stopped, too."""
    try:
        node.close()
    except OtpError as error:
        return str(error)
    return ""


def bench(
    tree: Supervisor,
    *paths: str,
    kills: int = results.KILLS,
    settle: float = results.SETTLE_SECONDS,
    timeout: float = results.TIMEOUT_SECONDS,
    observe: float | None = None,
) -> BenchResult:
    """Starts a tree, kills each child `kills` times, and measures how long recovery takes::

        result = otp.testing.bench(tree, "web")
        assert not result.problems(max_seconds=2.0), result

    This is the same as `otp bench`, but does not ask for confirmation. `paths` selects the
    children. After each kill, the tree must stay ready for `settle` seconds. `timeout` limits the
    start and each recovery. If a child does not recover, the result says so. After its last kill,
    a child is watched for `observe` seconds: by default 5, or its `stable_for` if that is longer.

    Raises StartError if the tree does not start, OtpError if one of its ports or folders is in use,
    and ValueError if there is no child to kill.
    """
    check_can_start()
    from otp.bench.benchmark import Benchmark  # only here, since each pytest loads this plugin

    return Benchmark(
        tree, paths, kills=kills, settle=settle, timeout=timeout, observe=observe
    ).run()


def eventually[T](
    condition: Callable[[], T | None],
    *,
    within: float = EVENTUALLY_SECONDS,
    what: str = "",
    ignoring: tuple[type[Exception], ...] = (),
) -> T:
    """Waits until `condition()` returns a true value, and returns it.

    Exceptions in `ignoring` count as false. Raises TimeoutError after `within` seconds, with `what`
    as the name of the condition, and its last value.
    """
    begun = time.monotonic()
    never = threading.Event()
    while True:
        cause: Exception | None = None
        last: Any = None
        try:
            if last := condition():
                return last
        except ignoring as error:
            cause = error
        waited = time.monotonic() - begun
        if waited >= within:
            seen = f"{type(cause).__name__}: {cause}" if cause is not None else repr(last)
            name = what or getattr(condition, "__qualname__", repr(condition))
            raise TimeoutError(f"{name}: not within {within:g} s; last: {seen}") from cause
        never.wait(min(max(POLL_SECONDS, POLL_SHARE * waited), POLL_SECONDS_MAX, within - waited))
