"""An idle copy of the program, from before the pool had a thread. It forks the replacements.

A fork from the pool's thread would copy locks that other threads hold, and variables that have
changed since the start, so workers would disagree.

The template also outlives a killed program for a moment, to kill what the workers have started.
For that, it leaves the program's process group, which each replacement joins again.
"""

import marshal
import os
import signal
import socket
import struct
import threading
import time
import warnings
from contextlib import suppress
from multiprocessing import connection
lazy from collections.abc import Callable
lazy from typing import Any

from otp.pools import forks, orphans, wire
from otp.pools.link import UNKNOWN_EXIT_CODE
from otp.pools.place import Place

POLL_SECONDS = 0.002
"""The pause between two questions while `Process.join` waits."""
REQUEST_BYTES = 4096
"""All requests have this length, so that one read gets exactly one, with its descriptors."""
_REPLY = struct.Struct("=qq")
"""The number of the request, and a pid, an exit code, or minus an `errno`. Number 0 greets."""
_IS_RUNNING = 1 << 32


class Template:
    """The program's side. `new_process(socket, lifeline, place)` runs in the template."""

    def __init__(
        self,
        ends: tuple[socket.socket, socket.socket],
        places: list[Place],
        new_process: Callable[[socket.socket, Any, Place], Any],
    ) -> None:
        self._socket, far = ends
        self._socket.setblocking(True)
        self._lock = threading.RLock()
        self._is_asking = False
        self._asked = 0
        self._program = os.getpid()
        self._pid = 0
        try:
            with far:
                self._pid = forks.fork(lambda resume: _serve(far, places, new_process, resume))
        except DeprecationWarning:  # as an error, the warning about threads replaces the pid
            self._pid = _REPLY.unpack(self._socket.recv(_REPLY.size, socket.MSG_WAITALL))[1]
            self.close()
            raise

    def is_alive(self) -> bool:
        try:
            return os.waitpid(self._pid, os.WNOHANG)[0] == 0
        except ChildProcessError:  # the program has reaped it
            return False

    def start(self, process: Any, place: Place, fds: list[int]) -> int:
        """Forks a worker with the name of this process, and returns its pid. Raises OSError."""
        pid = self._ask((place.number, process.name, process._identity), fds)
        if pid < 0:
            raise OSError(-pid, f"cannot fork a worker: {os.strerror(-pid)}")
        return pid

    def exit_code(self, pid: int) -> int | None:
        """Reaps a worker, if it has exited. Raises OSError if the template has died."""
        with self._lock:
            if self._is_asking or os.getpid() != self._program:  # a signal handler, or a fork
                return None
            code = self._ask(pid, [])
        return None if code == _IS_RUNNING else code

    def _ask(self, request: Any, fds: list[int]) -> int:
        with self._lock:
            self._asked += 1
            data = marshal.dumps((self._asked, request)).ljust(REQUEST_BYTES)
            rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(fds)}i", *fds))
            try:
                self._is_asking = True
                self._socket.sendmsg([data], [rights] if fds else [], wire.NO_SIGPIPE)
                while True:  # Ctrl-C may have left an earlier reply unread
                    reply = self._socket.recv(_REPLY.size, socket.MSG_WAITALL)
                    if len(reply) < _REPLY.size:
                        raise ConnectionResetError("the pool's template process has died")
                    number, answer = _REPLY.unpack(reply)
                    if number == self._asked:
                        return int(answer)
            finally:
                self._is_asking = False

    def close(self) -> None:
        if self.is_alive():
            os.kill(self._pid, signal.SIGKILL)
            with suppress(ChildProcessError):
                os.waitpid(self._pid, 0)
        with self._lock:
            self._socket.close()


class Popen(forks.Popen):
    """Makes a `Process` of the program stand for a child of the template, as "forkserver" does."""

    def __init__(
        self, process: Any, template: Template, place: Place, sock: socket.socket, lifeline: Any
    ) -> None:
        self._template = template
        self._place = place
        self._socket = sock
        super().__init__(process, lifeline)

    def _start(self, process: Any, held: int) -> int:
        fds = [self._socket.fileno(), self._lifeline.fileno(), held]
        return self._template.start(process, self._place, fds)

    def poll(self, flag: int = os.WNOHANG) -> int | None:
        while self.returncode is None:
            try:
                code = self._template.exit_code(self.pid)
            except OSError:
                code = UNKNOWN_EXIT_CODE if connection.wait([self.sentinel], 0) else None
            if code is not None:
                self.returncode = code
            elif flag == os.WNOHANG:
                break
            else:
                time.sleep(POLL_SECONDS)
        return self.returncode


def _serve(
    sock: socket.socket,
    places: list[Place],
    new_process: Callable[[socket.socket, Any, Place], Any],
    resume: Callable[[], None],
) -> None:
    """Answers requests until the program has exited. Signals stay blocked here."""
    program = os.getppid()
    group = os.getpgrp()
    if group:  # 0 is a group outside this container, to which no worker could return
        os.setpgid(0, 0)
    ignores_children = signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN
    if ignores_children:  # the kernel would drop the exit codes
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    filters = warnings.filters[:]
    # Libraries restart their threads in each fork. The program has had this warning already.
    warnings.filterwarnings("ignore", category=DeprecationWarning)

    def run_worker(number: int, name: str, identity: tuple[int, ...], fds: list[int]) -> None:
        sock.close()
        with suppress(OSError):  # the program has moved to another session
            os.setpgid(0, group)
        if ignores_children:
            signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        warnings.filters[:] = filters  # type: ignore[index]
        for fd in fds:
            os.set_inheritable(fd, False)

        lifeline = connection.Connection(fds[1], writable=False)
        process = new_process(socket.socket(fileno=fds[0]), lifeline, places[number])
        process.name = name
        process._identity = identity
        process._parent_pid = program
        forks.become(process, lifeline, resume)

    def answer(request: Any, fds: list[int]) -> int:
        if isinstance(request, int):
            try:
                pid, status = os.waitpid(request, os.WNOHANG)
            except ChildProcessError:  # another thread of the program has just asked
                return _IS_RUNNING
            return os.waitstatus_to_exitcode(status) if pid else _IS_RUNNING

        number, name, identity = request
        try:
            return forks.fork(lambda _: run_worker(number, name, identity, fds))
        except OSError as error:
            return -(error.errno or 1)
        finally:
            for fd in fds:
                os.close(fd)

    with suppress(ConnectionError):
        sock.setblocking(True)
        sock.sendall(_REPLY.pack(0, os.getpid()))
        while True:
            data, fds, _, _ = socket.recv_fds(sock, REQUEST_BYTES, 3)
            if not data:
                break
            asked, request = marshal.loads(data)
            sock.sendall(_REPLY.pack(asked, answer(request, fds)))
    orphans.kill_marked([place.mark for place in places])
