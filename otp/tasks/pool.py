"""Sends calls straight to the workers, for an executor that has started its own node.

A call over a direct connection takes half the time of one over the mailroom, which only a pool with
several programs needs. Each process has one call that runs, and one that waits. A free process
takes over those that wait elsewhere. The node reports the exits.

An initializer may wait for ever, for example at an empty queue of devices. So a process that stays
in it gives up its calls, as long as another process is ready.

A process that exits before it reads its connection has no call that could fail. If the one that
replaces it does the same, the calls that wait fail. One such exit may be a kill from outside.
"""

from __future__ import annotations

import itertools
import os
import select
import signal
import socket
import time
from concurrent import futures
from contextlib import ExitStack, suppress
from typing import Any

from otp.client.client import ClientLane, envelope
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import socket_in
from otp.client.start import StartedNode
from otp.client.tasks import printing_errors
from otp.core import script
from otp.core.codec import decode_frame, ttl_ms
from otp.core.errors import OtpError, TaskFailed
from otp.core.messages import KILLED, Reason
from otp.core.network.transport import ProtocolError
from otp.core.node_files.run_marker import new_results
from otp.core.protocol.frames import CALL, CAST
from otp.core.protocol.paths import is_below
from otp.core.reports import ChildExited, ChildStarted, ChildStartFailed
from otp.core.requests import KillProcess, Subscribe
from otp.core.system.safe_paths import bind
from otp.tasks import program_logging
from otp.tasks.pool_calls import ITEMS_SENT_MAX, PoolCall, PoolThread, broken_pool
from otp.tasks.runner import Claims, ReleaseScripts, UseClaims
from otp.worker.call import TASK_SECONDS_MAX
from otp.worker.mailbox import disconnected

OPEN_SECONDS_MAX = 5.0
"""Timeout for a connection to a process."""
REPAIR_SECONDS = 0.5
"""The pause between attempts to connect to processes that are missing, for example because the
mailroom restarts. Usually the node reports that a process has started."""
EXIT_SECONDS_MAX = 5.0
"""Timeout for the report of the node that says why a process has exited."""
SUCCESSOR_SECONDS_MAX = 0.5
"""How long a process that replaces another keeps calls in its initializer, if another is ready."""
FIRST_SECONDS_MAX = 5.0
"""The same for the first processes. It is longer, so that each gets one of the first calls."""
STARTING_CHECK_SECONDS = 0.05
"""The pause between two checks of the processes that are in their initializer."""
_TTL = ttl_ms(TASK_SECONDS_MAX)


class _Link:
    """A connection to one worker, with its unanswered calls by number."""

    __slots__ = (
        "calls",
        "claims",
        "closed_at",
        "frames",
        "is_killed",
        "is_late",
        "is_successor",
        "lane",
        "load",
        "path",
        "unsent",
    )

    def __init__(self, path: str, run_dir: str, logs: str) -> None:
        """Connects to the process. Raises OtpError and OSError."""
        with ExitStack() as undo:
            lane = ClientLane(socket_in(run_dir, "mailroom.sock"), path, OPEN_SECONDS_MAX)
            undo.callback(lane.close)
            claims = Claims.create(run_dir)
            undo.callback(claims.close)
            undo.callback(claims.remove)
            lane.cast(UseClaims(lane.own_pid, claims.path, logs))
            undo.pop_all()
        self.path, self.lane, self.frames, self.claims = path, lane, lane.frames, claims
        self.calls: dict[int, PoolCall] = {}
        self.load = 0  # the place in `OwnPoolThread._by_load`
        self.unsent: list[int] = []
        self.closed_at = 0.0
        self.is_killed = False
        self.is_successor = False
        self.is_late = False  # it gets no calls until it is past its initializer

    def add(self, number: int, call: PoolCall) -> None:
        """Queues a call. Raises ValueError if it is too large."""
        self.frames.send(envelope(CALL, "", "", number, call.request, _TTL))
        self.calls[number] = call
        self.unsent.append(number)

    def flush(self) -> bool:
        """Writes the queued calls. Returns False if the process must read first."""
        if self.unsent:
            self.claims.add(*self.unsent)
            self.unsent.clear()
        try:
            return self.frames.flush()
        except EOFError:  # the next read reports it
            return True

    def is_unread(self) -> bool:
        """Returns whether the process has read nothing from this connection: see `UseClaims`."""
        return os.path.exists(self.claims.path)

    def take_back(self) -> PoolCall | None:
        """Takes back a call that has not begun."""
        return self.calls.pop(self.claims.take(), None)


class OwnPoolThread(PoolThread):
    """Sends the calls of an executor to the processes of its own node, and stops it at the end."""

    def __init__(self, own: StartedNode, pool: str, workers: int) -> None:
        super().__init__(own.run_dir, pool, workers)
        self._own = own
        self._control: ControlConnection | None = None
        self._links: dict[int, _Link] = {}
        """Open connections, by their descriptors."""
        self._by_load: list[dict[_Link, None]] = [{} for _ in range(ITEMS_SENT_MAX + 1)]
        """The same, by the number of their calls."""
        self._numbers = itertools.count(1)
        self._target: _Link | None = None
        """Gets the next call."""
        self._refilled: dict[_Link, None] = {}
        self._repair_at = 0.0
        self._starting: dict[_Link, float] = {}
        """Those that may be in their initializer, and since when others are ready (monotonic)."""
        self._starting_check_at = 0.0
        self._opened_paths: set[str] = set()
        with ExitStack() as undo:
            undo.callback(self._close)
            self._records = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            """Gets the log records and warnings of the processes."""
            undo.callback(self._records.close)
            self._records.setblocking(False)  # gevent's sockets ignore the flag SOCK_NONBLOCK
            self._records_path = new_results(self.run_dir)
            bind(self._records, self._records_path)
            undo.pop_all()
        self.poll.register(self._records, select.POLLIN)
        self._lost_links: dict[str, _Link] = {}
        """Closed ones whose call waits for the reason of the exit, by the path of the process."""
        self._early_exits: dict[str, float] = {}
        """When the last process at a path exited (monotonic), if that was during its start."""

    def after_fork(self) -> None:
        self._disconnect()
        self._records.close()
        super().after_fork()

    def check_run_dir(self) -> bool:
        """Returns whether new connections are possible. If not, later calls get a new node.

        The node keeps the socket file while its mailroom restarts, and never creates it again.
        """
        if os.path.exists(socket_in(self.run_dir, "mailroom.sock")):
            return True
        self.is_lost = True
        return False

    def kill_all(self) -> None:
        """Kills all processes that run a call. Any thread may call it."""
        self.run_soon(lambda: self.kill(None))

    def kill(self, future: futures.Future[Any] | None) -> None:
        """Kills the process that runs this call, or with None, all that run one.

        First takes back the calls that have not begun, so that none is hit by mistake.
        """

        def is_wanted(call: PoolCall) -> bool:
            return future is None or getattr(call, "future", None) is future

        if future is None:
            self.is_killed = True
        self.take_back()
        waiting = self._take_all()
        self.again(*(call for call in waiting if not is_wanted(call)))
        for call in filter(is_wanted, waiting):
            call.crashed(TaskFailed(task=call.name(), reason=KILLED))
        if self._control is None:
            return
        for link in list(self._links.values()):
            # Only the last call can be running. The others have ended, with results still unread.
            if link.calls and is_wanted(next(reversed(link.calls.values()))):
                link.is_killed = True
                self._moved(link)
                with suppress(OtpError):  # it has just exited, or the node has
                    self._control.ask(KillProcess(link.lane.pid, signal.SIGKILL))
        self._read_reports(self._control)  # those that came before the reply

    # ------------------------------------------------------------ connections

    def _connect_pool(self) -> None:
        """Connects to the node, then to the processes. Raises OtpError."""
        control = ControlConnection.of(self.run_dir)
        control.ask_first(Subscribe())
        self._control = control
        script.on_freed.append(self._script_freed)
        self.poll.register(control.fileno(), select.POLLIN)
        self._open_missing()

    def _script_freed(self) -> None:
        self.run_soon(self._release_scripts)

    def _release_scripts(self) -> None:
        frame = envelope(CAST, "", "", 0, ReleaseScripts(script.census()))
        for link in self._links.values():
            link.frames.send(frame)
            self._flush(link)

    def _flush(self, link: _Link) -> None:
        if not link.flush():
            self.poll.modify(link.frames.fileno(), select.POLLIN | select.POLLOUT)

    def _open_missing(self) -> None:
        """Connects to the processes that have no connection."""
        if not self.check_run_dir():
            if not self._links and not self._lost_links:
                text = (
                    f"the executor's run directory {self.run_dir} was deleted, so its processes "
                    "cannot be reached; this call has not run, and the next one starts new ones"
                )
                self.fail_all(broken_pool(text, None))
            return

        known = {link.path for link in self._links.values()} | set(self._lost_links)
        for path in (f"{self.pool}/{number}" for number in range(self.workers)):
            if path in known:
                continue
            try:
                link = _Link(path, self.run_dir, self._records_path)
            except OtpError:  # it restarts, or the mailroom does
                continue
            except OSError as error:  # the program has too many open files, or the disk is full
                if not self._links:
                    self.fail_all(error)
                continue
            self._links[link.frames.fileno()] = link
            self._by_load[0][link] = None
            self._starting[link] = time.monotonic()
            link.is_successor = path in self._opened_paths
            self._opened_paths.add(path)
            self.poll.register(link.frames.fileno(), select.POLLIN)
            self.poll.unregister(self._records)
            self.poll.register(self._records, select.POLLIN)  # the last one: see `CallThread.ready`

    def _close_link(self, link: _Link) -> None:
        """The process has exited. Its call fails when the node says why."""
        fd = link.frames.fileno()
        self.poll.unregister(fd)
        self.again(*self._take_back(link))
        del self._links[fd]
        del self._by_load[link.load][link]
        self._starting.pop(link, None)
        link.lane.close()
        link.claims.close()

        # No call needs the reason then, and the report may have come already: the mailroom can
        # hold a connection open for a process that has died before accepting it.
        if link.is_unread() and not link.calls:
            link.claims.remove()
            return
        link.closed_at = time.monotonic()
        self._lost_links[link.path] = link

    def _take_back(self, link: _Link, calls_max: int = ITEMS_SENT_MAX) -> list[PoolCall]:
        """Takes back calls that have not begun."""
        calls = list(itertools.islice(iter(link.take_back, None), calls_max))
        self._moved(link)
        self.sent -= len(calls)
        return calls

    def _disconnect(self) -> list[PoolCall]:
        """Closes all connections. Returns the calls that were sent."""
        open_, lost = list(self._links.values()), list(self._lost_links.values())
        self._links, self._lost_links = {}, {}
        self._starting.clear()
        for links in self._by_load:
            links.clear()
        for link in open_:
            link.lane.close()
            link.claims.close()
        if self._control is not None:
            self._control.close()
            self._control = None
            script.on_freed.remove(self._script_freed)
        return [call for link in (*open_, *lost) for call in link.calls.values()]

    # ------------------------------------------------------------ for CallThread

    def pause_ms(self) -> int | None:
        if self._starting:
            return int(STARTING_CHECK_SECONDS * 1000)
        is_complete = self._control is None or len(self._links) == self.workers
        return None if is_complete else int(REPAIR_SECONDS * 1000)

    def _repair(self, now: float) -> None:
        """Connects to missing processes, and gives up waiting for late reports."""
        self._repair_at = now + REPAIR_SECONDS
        for link in list(self._lost_links.values()):
            if now > link.closed_at + EXIT_SECONDS_MAX:
                self._exited(link.path, Reason("killed", "the node gave no reason"), time.time())
        self._open_missing()

    def _check_starting(self, now: float) -> None:
        """Takes the calls from processes that stay in their initializer, while others are ready."""
        self._starting_check_at = now + STARTING_CHECK_SECONDS
        for link in [link for link in self._starting if not link.is_unread()]:
            del self._starting[link]
            link.is_late = False
            self._moved(link)

        # Without a ready process, the calls must be sent: only they learn of a failed initializer.
        if len(self._starting) == len(self._links):
            self._starting = dict.fromkeys(self._starting, now)
        for link, since in self._starting.items():
            seconds_max = SUCCESSOR_SECONDS_MAX if link.is_successor else FIRST_SECONDS_MAX
            link.is_late = now - since > seconds_max
            if link.is_late:
                self.again(*self._take_back(link))
            self._moved(link)

    def send(self) -> None:
        """Gives each process calls, the free ones first."""
        if self._control is None and self._waiting:
            try:
                self._connect_pool()
            except (OtpError, OSError) as error:
                self.check_run_dir()
                self.fail_all(error)
        elif len(self._links) < self.workers and self._control is not None:
            now = time.monotonic()
            if now >= self._repair_at:
                self._repair(now)
        if self._starting and (now := time.monotonic()) >= self._starting_check_at:
            self._check_starting(now)
        self._refilled.clear()
        while (call := self.next_call()) is not None:
            link = self._target
            assert link is not None, "choose_target has found it"
            try:
                link.add(next(self._numbers), call)
            except Exception as error:  # the request is too large
                call.failed(error)
                continue
            self._moved(link)
            self._refilled[link] = None
        for link in self._refilled:
            self._flush(link)
        if self._by_load[0] and not self._waiting and any(self._by_load[2:]):
            self._take_over()

    def choose_target(self, first: PoolCall) -> bool:
        """Finds the process with the fewest calls."""
        sent_max = first.sent_max
        self._target = None
        for load, links in enumerate(self._by_load[:sent_max]):
            if links and load <= sent_max // 2:
                self._target = next(reversed(links))
            elif links:  # a process gets several calls at once, when it has half of them left
                self._target = next((link for link in links if link in self._refilled), None)
            if self._target is not None:
                return True
        return False

    def _moved(self, link: _Link) -> None:
        """The number of a link's calls has changed."""
        del self._by_load[link.load][link]
        # A killed process counts as full: its last result may arrive before the signal hits it.
        link.load = ITEMS_SENT_MAX if link.is_killed or link.is_late else len(link.calls)
        self._by_load[link.load][link] = None

    def _take_over(self) -> None:
        """Lets free processes run calls that wait for others."""
        busy = [link for links in reversed(self._by_load[2:]) for link in links if link.calls]
        for link in busy[: len(self._by_load[0])]:
            self.again(*self._take_back(link, 1))
        if self._waiting:
            self.send()

    def take_back(self) -> None:
        self.again(*(call for link in self._links.values() for call in self._take_back(link)))

    def ready(self, fd: int, events: int) -> None:
        if (link := self._links.get(fd)) is not None:
            if events & select.POLLOUT and link.flush():
                self.poll.modify(fd, select.POLLIN)
            if events != select.POLLOUT:
                self._read(link)
        elif fd == self._records.fileno():
            self._read_records()
        elif self._control is not None and fd == self._control.fileno():
            self._read_reports(self._control)

    def _read(self, link: _Link) -> None:
        """Takes the result of a call. The process gets the next one before anything else."""
        try:
            frames = link.frames.receive()
        except EOFError, ProtocolError:
            self._close_link(link)
            return
        answers = [decode_frame(frame) for frame in frames]
        calls = [(link.calls.pop(answer.ref, None), answer) for answer in answers]
        self._moved(link)
        self.send()
        for call, answer in calls:
            self.give(answer, call)

    def _read_reports(self, control: ControlConnection) -> None:
        try:
            has_started = False
            while control.readable:
                match control.report():
                    case ChildExited(path, at, _, reason) | ChildStartFailed(path, at, reason):
                        self._exited(path.partition("/")[2], reason, at)
                    case ChildStarted():
                        has_started = True
            # Connecting waits for the processes. In a crash loop, doing that for each report would
            # be slower than new ones arrive, and the exits that fail a call would be read too late.
            if has_started:
                self._open_missing()
        except EOFError:
            self.is_lost = True
            self.poll.unregister(control.fileno())
            for link in self._links.values():
                self.poll.unregister(link.frames.fileno())
            for call in self._disconnect():
                call.failed(disconnected(call.request, call.to))

    def _exited(self, path: str, reason: Reason, at: float) -> None:
        """Fails the calls that an exit concerns. `at` is its time, as of `time.time()`."""
        if not is_below(path, self.pool):
            return
        self.check_run_dir()  # before the program hears of the exit, and sends its next call
        for link in [link for link in self._links.values() if link.path == path]:
            while link.frames.fileno() in self._links and link.lane.readable:
                self._read(link)  # its last result, then the end
        links = [link for link in self._links.values() if link.path == path]
        lost = self._lost_links.pop(path, None)
        links += [] if lost is None else [lost]
        is_early = all(link.is_unread() for link in links)
        if lost is not None:
            lost.claims.remove()
            for call in lost.calls.values():
                call.failed(TaskFailed(task=call.name(), reason=reason))
        began = self._early_exits.pop(path, None)
        if is_early:
            self._early_exits[path] = time.monotonic() - max(0.0, time.time() - at)
            if began is not None:
                self.take_back()
                self.start_failed(began, f"a pool process exited during startup: {reason}")

    def ended(self) -> None:
        with self._records:
            try:
                self._disconnect()
                super().ended()
            finally:
                program_logging.handle_during(self._records, self._own.stop)
            self._read_records()

    def _read_records(self) -> None:
        with printing_errors():  # it runs the handlers of the program
            program_logging.handle(self._records)
