"""Runs a program's calls and tasks over a connection that a background thread serves.

Python runs signal handlers in the main thread only. So an exception in one of them, such as Ctrl-C,
never interrupts this thread, which would leave half a message in the connection.
"""

from __future__ import annotations

import os
import select
import threading
import time
import traceback
import weakref
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from otp.client.calls.green_threads import halt_inherited_thread
from otp.client.client import Channel, Client, envelope, naming_exit_reason
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import socket_in
from otp.core.codec import decode_frame, ttl_ms
from otp.core.errors import NotRunning, OtpError
from otp.core.network.transport import ProtocolError
from otp.core.protocol.frames import CALL, ERROR, REPLY, Envelope
from otp.core.requests import RegisterHost
from otp.core.system.linux import call_error
from otp.core.system.requirements import check_can_connect
from otp.worker.call import TASK_SECONDS_MAX
from otp.worker.mailbox import PendingCall, disconnected
from otp.worker.patches import has_loop_in_each_thread, new_poll

CONNECT_SECONDS_MAX = 30.0
"""Timeout for connecting. The node replaces a mailroom that hangs for less time than this."""

WAIT_SECONDS_MAX = 1.0
"""The longest wait for a lock in one piece. Python can miss a signal that comes just before it."""


def print_error(error: BaseException) -> None:
    """Prints a traceback. A program may have closed or removed its stderr: that is no error."""
    with suppress(OSError, ValueError, AttributeError):
        traceback.print_exception(error)


@contextmanager
def printing_errors() -> Iterator[None]:
    """Guards the program's code in a background thread, which not even `sys.exit` may end."""
    try:
        yield
    except BaseException as error:
        print_error(error)


def error_line(error: BaseException) -> str:
    """Returns the class and the text of an exception, even if its `__str__` raises."""
    return traceback.format_exception_only(error)[0].strip()


class ThreadCall(PendingCall):
    """A call that a `CallThread` must finish."""

    __slots__ = ("unfinished",)
    unfinished: dict[ThreadCall, bool]
    """The unfinished calls of its thread. `CallThread.accept` sets it."""

    def check_off(self) -> bool:
        """Marks the call as finished. Returns True only once, even if two threads try."""
        return self.unfinished.pop(self, False)

    def settle(self) -> None:
        super().settle()
        self.check_off()

    def abandon(self, text: str, cause: BaseException) -> None:
        """Fails the call in whatever state it is, since its thread cannot finish it."""
        error = OtpError(text)
        error.__cause__ = cause
        self.failed(error)


class CallThread:
    """A background thread that sends the calls from `next_call`, and delivers their results.

    `wake` makes it ask for calls. It ends when `is_done` is True. If an exception ends it, all
    unfinished calls fail, and its owner needs a new thread for later calls.
    """

    def __init__(self, path: str, name: str) -> None:
        check_can_connect(path)
        self._path = path
        self._channel: Channel | None = None
        self._sent: dict[int, ThreadCall] = {}
        self._unfinished: dict[ThreadCall, bool] = {}
        """All calls without a result. The queues cannot tell: an exception may come while a call is
        on its way from one to the next."""
        self.failure: BaseException | None = None
        """The exception that has ended the thread."""
        self._actions: deque[Callable[[], object]] = deque()
        self._is_inherited = False
        self.poll = new_poll()
        try:
            self._wakeup = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        except OSError as error:
            raise call_error("eventfd2", error.errno or 0) from None
        self.poll.register(self._wakeup, select.POLLIN)
        self._open = threading.RLock()
        """Held while the wake-up descriptor is used, or closed."""
        self.thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Starts the thread. If the system refuses, cleans up and raises RuntimeError."""
        try:
            self.thread.start()
        except RuntimeError:
            if self.thread.ident is None:  # else it runs, and a signal handler has raised
                self._clean_up()
            raise

    def accept(self, calls: Sequence[ThreadCall]) -> None:
        """Takes responsibility for calls, before they are queued."""
        for call in calls:
            call.unfinished = self._unfinished
            self._unfinished[call] = True
        # The thread sets `failure` before it lists its calls, so at least one side sees the other.
        if self.failure is not None:
            self._abandon(calls, self.failure)

    def next_call(self) -> ThreadCall | None:
        """Returns a call that can be sent now."""
        raise NotImplementedError

    def is_done(self) -> bool:
        """Returns whether the thread may end. Runs when there is no call to send."""
        raise NotImplementedError

    def pause_ms(self) -> int | None:
        """Returns after how many milliseconds the thread asks again, without an event."""
        return None

    def ready(self, fd: int, events: int) -> None:
        """Handles events of a descriptor that a subclass has registered.

        Those that were registered last come first.
        """

    def round_done(self) -> None:
        """Runs after all answers that had arrived, and the calls that follow them."""

    def ended(self) -> None:
        """Runs last."""

    def run_soon(self, action: Callable[[], object]) -> None:
        """Lets the thread run something before it sends the next calls."""
        self._actions.append(action)
        self.wake()

    def wake(self) -> None:
        """Makes the thread ask for calls, and whether it is done."""
        with self._open:
            if self._wakeup >= 0:
                os.eventfd_write(self._wakeup, 1)

    def after_fork(self) -> None:
        """Closes the parent's descriptors in a forked child, where the thread does not run."""
        self._is_inherited = True
        self._open = threading.RLock()
        self._close()

    def _run(self) -> None:
        try:
            self._serve()
            self._lost()
        except BaseException as error:
            self.failure = error
            self._abandon(list(self._unfinished), error)
            print_error(error)
        finally:
            self._clean_up()

    def _serve(self) -> None:
        while True:
            while self._actions:
                self._actions.popleft()()
            self.send()
            self.round_done()
            if self.is_done():
                return
            arrived = self.poll.poll(self.pause_ms())
            if self._is_inherited:
                halt_inherited_thread()
            # What a process has sent before its result, such as log records, comes first.
            for fd, events in reversed(arrived):
                if fd == self._wakeup:
                    os.eventfd_read(fd)
                elif self._channel is None or fd != self._channel.frames.fileno():
                    self.ready(fd, events)
                elif events != select.POLLOUT:
                    self._receive()

    def _abandon(self, calls: Sequence[ThreadCall], cause: BaseException) -> None:
        text = (
            f"the background thread {self.thread.name!r} failed ({error_line(cause)}); "
            "the function may have run, so repeat the call only if that is safe"
        )
        for call in calls:
            if call.check_off():
                with printing_errors():
                    call.abandon(text, cause)

    def _clean_up(self) -> None:
        with printing_errors(), ExitStack() as last_steps:
            last_steps.callback(self.ended)
            last_steps.callback(self.round_done)
            with self._open:
                self._close()

    def _close(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None
        if self._wakeup >= 0:
            os.close(self._wakeup)
            self._wakeup = -1

    # ------------------------------------------------------------ for the thread

    def send(self) -> None:
        """Sends all calls that can be sent now, in one write."""
        while (call := self.next_call()) is not None:
            try:
                channel = self._channel or self._connect()
                ref = next(channel.refs)
                ttl = ttl_ms(TASK_SECONDS_MAX)
                frame = envelope(CALL, call.to, channel.pid, ref, call.request, ttl)
                channel.frames.send(frame)
                self._sent[ref] = call
            except Exception as error:  # the node has exited, or the request is too large
                call.failed(error)
        channel_ = self._channel
        if channel_ is not None:
            try:
                is_written = channel_.frames.flush()
            except EOFError:
                self._lost()
            else:
                blocked = 0 if is_written else select.POLLOUT
                self.poll.modify(channel_.frames.fileno(), select.POLLIN | blocked)

    def _connect(self) -> Channel:
        channel = Channel.to_mailroom(self._path, time.monotonic() + CONNECT_SECONDS_MAX)
        self._channel = channel
        self.poll.register(channel.frames.fileno(), select.POLLIN)
        return channel

    def _receive(self) -> None:
        assert self._channel is not None
        try:
            frames = self._channel.frames.receive()
        except EOFError, ProtocolError:
            self._lost()
            return
        for frame in frames:
            answer = decode_frame(frame)
            if answer.kind in (REPLY, ERROR):
                self.give(answer, self._sent.pop(answer.ref, None))

    def give(self, answer: Envelope, call: ThreadCall | None) -> None:
        """Gives an answer to its call. An odd one must not end the thread that all calls need."""
        if call is None:
            return
        try:
            call.answered(answer)
        except Exception as error:  # such as too many open files to read the result
            self._abandon([call], error)

    def _lost(self) -> None:
        """The mailroom has exited. The calls in flight may still be processed."""
        if self._channel is not None:
            self.poll.unregister(self._channel.frames.fileno())
            self._channel.close()
            self._channel = None
        sent, self._sent = self._sent, {}
        for call in sent.values():
            call.failed(disconnected(call.request, call.to))


# ---------------------------------------------------------------- tasks

# The program registers with the node over a second connection. When that connection closes, the
# node kills the program's tasks.


class _TaskThread(CallThread):
    """Sends the requests of tasks, and wakes up the threads that wait for an answer.

    It does not refer to its `TaskClient`. So when nobody uses that any more, its control connection
    closes, and the node kills the tasks.

    Waiting threads use bare locks. A signal handler that raises cannot leave one of those behind.
    """

    def __init__(self, path: str) -> None:
        super().__init__(path, "otp tasks")
        self.requests: deque[ThreadCall] = deque()
        self.waiting: list[threading.Lock] = []
        self._closed = False

    @property
    def is_connected(self) -> bool:
        return self._channel is not None

    def close(self) -> None:
        """Ends the thread. Requests that have no answer fail."""
        self._closed = True
        self.wake()

    def next_call(self) -> ThreadCall | None:
        return self.requests.popleft() if self.requests and not self._closed else None

    def is_done(self) -> bool:
        return self._closed

    def round_done(self) -> None:
        while self._closed and self.requests:
            call = self.requests.popleft()
            call.failed(disconnected(call.request, call.to))
        with suppress(IndexError):  # a waiter whose time is up removes itself
            while self.waiting:
                self.waiting.pop().release()


class TaskClient:
    """Starts calls to tasks, and waits for their results. Its thread starts with the first call."""

    def __init__(self, client: Client, run_dir: str) -> None:
        self.call, self.cast = client.call, client.cast
        self._exit_reason = client.exit_reason
        self._run_dir = run_dir
        self._control: ControlConnection | None = None
        self._owner = ""
        self._lock = threading.RLock()  # as that of `Client`
        self._thread: _TaskThread | None = None
        self._closed = False

    def owner(self) -> str:
        with self._lock:
            if self._control is None:
                with naming_exit_reason(self._exit_reason):
                    control = ControlConnection.of(self._run_dir)
                self._owner = control.ask_first(RegisterHost())
                self._control = control
            return self._owner

    def is_stale(self, run_dir: str) -> bool:
        """Whether this client belongs to an earlier node than the one now in `run_dir`."""
        control = self._control
        return run_dir != self._run_dir or (control is not None and control.is_lost)

    def start_call(self, to: str, request: Any, timeout: float) -> PendingCall:
        call = ThreadCall(0, to, request, timeout)
        with self._lock:
            if self._closed:
                raise disconnected(request, to)
            if self._thread is None or self._thread.failure is not None:
                thread = _TaskThread(socket_in(self._run_dir, "mailroom.sock"))
                thread.start()
                weakref.finalize(self, thread.close).atexit = False
                self._thread = thread
            # Not in that thread: gevent can wait for a process in only one real thread.
            if not self._thread.is_connected and (reason := self._exit_reason()):
                raise NotRunning(where=self._run_dir, problem="it has exited", ended=reason)
            self._thread.accept([call])
            self._thread.requests.append(call)
            self._thread.wake()
        return call

    def wait(self, replies: list[PendingCall], deadline: float) -> None:
        thread = self._thread
        assert thread is not None, "it has sent the requests"
        waiter = threading.Lock()
        waiter.acquire()
        thread.waiting.append(waiter)
        try:
            if not any(reply.settled for reply in replies):  # another thread may have read one
                seconds = max(0.0, deadline - time.monotonic())
                waiter.acquire(timeout=min(seconds, WAIT_SECONDS_MAX))
        finally:
            with suppress(ValueError):  # the thread has removed it
                thread.waiting.remove(waiter)

    def close(self) -> None:
        """Disconnects. The node kills the tasks, and threads that wait for one get an error."""
        with self._lock:
            self._closed = True
            if self._thread is not None:
                self._thread.close()
            if self._control is not None:
                self._control.close()
                self._control = None

        # A thread with a loop of gevent can corrupt the heap if it ends while Python exits.
        thread = self._thread.thread if self._thread is not None else None
        if thread and thread is not threading.current_thread() and has_loop_in_each_thread():
            thread.join(CONNECT_SECONDS_MAX)  # nothing else blocks it

    def after_fork(self) -> None:
        """Closes the parent's connections in a forked child, which would keep them open."""
        if self._thread is not None:
            self._thread.after_fork()
        if self._control is not None:
            self._control.close()
