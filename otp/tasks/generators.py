"""`Executor.generate`: streams the results of a generator that runs in another process.

The process sends them over a socket, and waits while the program is some hundred kilobytes behind.
Only the result of the call says whether they were complete: the end of the socket says nothing.

In the other direction, a byte means "stop if you are waiting for me now". See `open_streams`.
"""

from __future__ import annotations

import os
import pickle
import select
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from otp.core import pickling
from otp.core.system.safe_paths import bind, remove_file
from otp.tasks.runner import PoolRunner
from otp.worker.call import task_name

if TYPE_CHECKING:
    from otp.tasks.open_streams import Stream

ENDED_EARLY = "ended early"
"""The result of a call whose generator had more to send."""
_REQUEST_BYTES_MAX = 64 * 1024
"""More requests to stop than a socket holds."""


# ---------------------------------------------------------------- in the program


def results(
    new_path: Callable[[], str],
    submit: Callable[..., Future[str | None]],
    call: partial[Any],
    stream: Stream,
) -> Iterator[Any]:
    """Yields the results of a call that `submit` runs. `new_path` gives a path for a socket."""
    with stream:
        future, connection = _start(new_path(), submit, call)
        stream.future = future
        if connection is not None:
            stream.connection = connection
            with connection.makefile("rb") as file:
                while True:
                    try:
                        data = pickle.load(file)  # our own envelope, so it runs no user code
                    except EOFError, pickle.UnpicklingError, ConnectionResetError:
                        break
                    stream.note_result()
                    yield pickling.loads(data)

    if future.result() == ENDED_EARLY:  # or it raises what has ended the generator
        raise RuntimeError(
            f"the results of {task_name(call)} are incomplete: the generator was stopped, since "
            "nobody read them while the executor shut down; read them before the shutdown"
        )


def _start(
    path: str, submit: Callable[..., Future[str | None]], call: partial[Any]
) -> tuple[Future[str | None], socket.socket | None]:
    """Submits the call, and waits for its connection. There is none if it has failed before."""
    with ExitStack() as cleanup:
        listener = cleanup.enter_context(socket.socket(socket.AF_UNIX))
        bind(listener, path)
        cleanup.callback(_remove, path)
        listener.listen()

        # The call may fail even for lack of descriptors, so what ends the wait is opened first.
        bell = cleanup.enter_context(closing(_Bell()))
        future = submit(_Sender(path, call))
        future.add_done_callback(bell.ring)

        poll = select.poll()
        poll.register(listener, select.POLLIN)
        poll.register(bell.fd, select.POLLIN)
        poll.poll()

        # A call that has connected and ended has left its results in the connection.
        listener.setblocking(False)
        try:
            connection, _ = listener.accept()
        except BlockingIOError:
            return future, None
        connection.setblocking(True)  # `socket.setdefaulttimeout` must not limit a generator
        return future, connection


class _Bell:
    """A descriptor that another thread makes readable, unless it is closed by then."""

    def __init__(self) -> None:
        self.fd = os.eventfd(0, os.EFD_CLOEXEC)
        self._lock = threading.Lock()

    def ring(self, _: object) -> None:
        with self._lock:
            if self.fd >= 0:
                os.eventfd_write(self.fd, 1)

    def close(self) -> None:
        with self._lock:
            os.close(self.fd)
            self.fd = -1


def _remove(path: str) -> None:
    with suppress(OSError):  # no descriptor is free; the node removes it at its exit
        remove_file(path)


# ---------------------------------------------------------------- in the worker


class _NobodyReads(Exception):
    """The program has left the iterator, or has asked the generator to stop."""


class _Writer:
    """Writes to the program. It has its own error, since a generator can raise any other."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._socket = sock
        self._poll = select.poll()
        self._poll.register(sock, select.POLLIN | select.POLLOUT)

    def write(self, data: Any) -> None:
        """Writes all of it. Raises _NobodyReads."""
        rest = pickle.PickleBuffer(data).raw()
        try:
            while rest:
                try:
                    rest = rest[self._socket.send(rest, socket.MSG_NOSIGNAL) :]
                except BlockingIOError:
                    self._wait_for_room()
        except BrokenPipeError, ConnectionResetError:
            raise _NobodyReads from None

    def _wait_for_room(self) -> None:
        # Earlier requests are void: this process was not waiting, and a reader may have come since.
        with suppress(BlockingIOError):
            self._socket.recv(_REQUEST_BYTES_MAX)

        has_room = any(events & select.POLLOUT for _, events in self._poll.poll())
        if not has_room:
            raise _NobodyReads


class _Sender:
    """Runs the generator in the other process. It has the name of the function, for errors."""

    def __init__(self, path: str, call: partial[Iterable[Any]]) -> None:
        self._path, self._call, self.__name__ = path, call, task_name(call)

    def __call__(self) -> str | None:
        pid = os.getpid()
        with socket.socket(socket.AF_UNIX) as sock:
            sock.connect(self._path)
            try:
                return self._send_all(_Writer(sock))
            finally:
                if os.getpid() == pid:  # a process that the generator has forked may outlive it
                    sock.shutdown(socket.SHUT_WR)

    def _send_all(self, writer: _Writer) -> str | None:
        for value in self._call():
            data = pickling.refer(value)[0]
            try:
                pickle.dump(data, writer, protocol=5)
            except _NobodyReads:
                return ENDED_EARLY
            if PoolRunner.restart_timer is not None:  # each result has the whole time
                PoolRunner.restart_timer()
        return None
