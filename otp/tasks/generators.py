"""`Executor.generate`: streams the results of a generator that runs in another process.

The process sends them over a socket, and waits while the program is some hundred kilobytes behind.
"""

from __future__ import annotations

import pickle
import socket
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any

from otp.core import pickling
from otp.core.system.safe_paths import bind, remove_file
from otp.tasks.runner import PoolRunner
from otp.worker.call import task_name


def results(path: str, submit: Callable[..., Future[None]], call: partial[Any]) -> Iterator[Any]:
    """Yields the results of a call that `submit` runs. `path` is free for a socket."""
    with socket.socket(socket.AF_UNIX) as listener:
        bind(listener, path)
        try:
            listener.listen()
            # The call may fail before it connects, even for lack of descriptors. So the socket that
            # then ends the wait is opened first.
            knocker = socket.socket(socket.AF_UNIX)
            try:
                future = submit(_Sender(path, call))
            except BaseException:
                knocker.close()
                raise
            future.add_done_callback(lambda _: _knock(knocker, path))
            connection, _ = listener.accept()
        finally:
            with suppress(OSError):  # no descriptor is free; the node removes it at its exit
                remove_file(path)
    with connection, connection.makefile("rb") as stream, suppress(EOFError):
        while True:
            yield pickling.loads(pickle.load(stream))
    future.result()  # raises what has ended the generator


def _knock(sock: socket.socket, path: str) -> None:
    with sock, suppress(OSError):  # somebody has connected
        sock.connect(path)


class _Sender:
    """Runs the generator in the other process. It has the name of the function, for errors."""

    def __init__(self, path: str, call: partial[Iterable[Any]]) -> None:
        self._path, self._call, self.__name__ = path, call, task_name(call)

    def __call__(self) -> None:
        with socket.socket(socket.AF_UNIX) as sock:
            sock.connect(self._path)
            with suppress(BrokenPipeError, ConnectionResetError), sock.makefile("wb") as stream:
                for value in self._call():
                    pickle.dump(pickling.refer(value)[0], stream, protocol=5)
                    stream.flush()
                    if PoolRunner.restart_timer is not None:  # each result has the whole time
                        PoolRunner.restart_timer()
