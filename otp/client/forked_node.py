"""Starts a node whose zygote is a fork of this program: see `otp.zygote.template`.

The program forks once. That process forks the template, and then executes the node. So the template
is the node's child, like any zygote, and the node has none of the program's memory.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import struct
import subprocess
import threading
import traceback
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import NoReturn

# A fork could not import it while another thread of the program is doing so.
import otp.mailroom.mailroom  # noqa: F401
from otp.client import start
from otp.client.client import Channel
from otp.client.run_dir import NODE_DIR
from otp.core.imports import importer
from otp.core.node_files import run_marker
from otp.core.protocol.frames import NodeConfig
from otp.core.system import stacks
from otp.core.system.descriptors import is_readable
from otp.core.system.frozen import python_command
from otp.core.system.linux import kill_quietly, open_pidfd
from otp.core.system.notify import environ_without_socket
from otp.spec.tree import Supervisor
from otp.worker import process_end
from otp.zygote.template import Template, Workers

_PID = struct.Struct("=i")

_forking = threading.RLock()
"""Lets one thread at a time pause the garbage collector."""
os.register_at_fork(after_in_child=_forking._at_fork_reinit)  # type: ignore[attr-defined]


class ProgramSettings:
    """The settings of the program that a template must change, and that a worker can restore."""

    def __init__(self) -> None:
        self._handlers = {number: signal.getsignal(number) for number in signal.valid_signals()}
        self._mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        self._filters = list(warnings.filters)
        with _forking:
            self._collects = gc.isenabled()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Keeps the program's signal handlers and destructors from running in a new fork."""
        with _forking:
            try:
                signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
                gc.disable()
                yield
            finally:
                if self._collects:
                    gc.enable()
                signal.pthread_sigmask(signal.SIG_SETMASK, self._mask)

    def reset(self) -> None:
        """Ends the pause in the fork, without the program's handlers and garbage."""
        gc.freeze()
        gc.enable()
        signal.set_wakeup_fd(-1)
        for number, handler in self._handlers.items():
            if callable(handler) or number == signal.SIGCHLD:
                signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        # Libraries restart their threads in each fork. The program has had this warning already.
        warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)

    def restore(self) -> None:
        """Applies the settings in a worker, except to the signals that its timeouts need."""
        for number, handler in self._handlers.items():
            if number < stacks.SHOW_IN_C and handler not in (None, signal.getsignal(number)):
                signal.signal(number, handler)
        signal.pthread_sigmask(signal.SIG_SETMASK, [n for n in self._mask if n < stacks.SHOW_IN_C])
        warnings.filters[:] = self._filters  # type: ignore[index]
        if not self._collects:
            gc.disable()


class ForkedNode:
    """Starts a node whose workers are forks of this program. Raises StartError and OSError."""

    def __init__(self, tree: Supervisor, settings: ProgramSettings, workers: Workers) -> None:
        command = python_command("otp.node.launch", "--template")
        config = start.make_config(tree)
        self.run_dir = config.run_dir
        self._process: _ForkedProcess | None = None

        with ExitStack() as undo:
            undo.callback(self._reap)
            with ExitStack() as theirs:
                to_node, for_node = start.new_lifeline()
                undo.enter_context(to_node)
                theirs.enter_context(for_node)
                self._to_template, for_template = start.new_lifeline()
                undo.enter_context(self._to_template)
                theirs.enter_context(for_template)

                process_end.flush_standard_streams()
                with settings.paused():
                    self._process = self._fork(for_template)
                    if self._process is None:
                        template = Template(for_template, workers)
                        _become_node(command, config, for_node, settings, template)

            channel = Channel(to_node)
            start.wait_until_started(config, self._process, channel)
            self._lifeline = start.Lifeline(self._process, channel)
            undo.pop_all()

    def _fork(self, theirs: socket.socket) -> _ForkedProcess | None:
        """Returns the child in the parent, and None in the child.

        Python 3.15 can raise its warning about threads after the fork, in place of returning the
        pid. So the child sends its pid as well, for `_reap`.
        """
        try:
            pid = os.fork()
        except DeprecationWarning:
            if is_readable(self._to_template.fileno(), start.STOP_SECONDS_MAX):
                self._process = _ForkedProcess(*_PID.unpack(self._to_template.recv(_PID.size)))
            raise
        if pid:
            return _ForkedProcess(pid)
        with suppress(OSError):  # the program has died
            theirs.send(_PID.pack(os.getpid()))
        return None

    def kill_workers_soon(self) -> None:
        """Makes the template kill the workers that do not exit promptly. Thread-safe."""
        self._to_template.close()

    def stop(self) -> None:
        """Shuts down the tree, and waits as long as that takes, or until `kill_workers_soon`."""
        assert self._process is not None
        self._lifeline.exit_reason()  # reads and keeps a reason that has arrived
        self._lifeline.close()
        with self._to_template:
            while self._to_template.fileno() >= 0 and self._process.poll() is None:
                with suppress(subprocess.TimeoutExpired):
                    self._process.wait(start.STOP_SECONDS_MAX)
        self._reap()
        self._lifeline.log_failure(self.run_dir)

    def _reap(self) -> None:
        if self._process is None:
            run_marker.remove(self.run_dir)
        else:
            start.wait_for_exit(self._process, self.run_dir)


def _become_node(
    command: list[str],
    config: NodeConfig,
    lifeline: socket.socket,
    settings: ProgramSettings,
    template: Template,
) -> NoReturn:
    """Forks the template, then executes the node. Neither returns to the program's code."""
    try:
        settings.reset()
        os.environ[NODE_DIR] = config.run_dir
        ours, theirs = socket.socketpair()
        pid = os.fork()
        if pid == 0:
            ours.close()
            lifeline.close()
            template.run(theirs)

        os.setsid()
        fds = [ours.fileno(), start.config_file(config), lifeline.fileno()]
        for fd in map(int, os.listdir("/proc/self/fd")):
            with suppress(OSError):  # the listing's own descriptor
                os.set_inheritable(fd, fd <= 2 or fd in fds)
        environ = importer.with_python_path(environ_without_socket())
        os.execve(command[0], [*command, *map(str, (pid, *fds))], environ)
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(1)


class _ForkedProcess:
    """A `start.Subprocess` for a child that `os.fork` has created."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        self._reap(os.WNOHANG)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if timeout is not None and self.poll() is None:
            with suppress(OSError), ExitStack() as stack:  # it is gone, or no descriptor is free
                pidfd = open_pidfd(self._pid)
                stack.callback(os.close, pidfd)
                if not is_readable(pidfd, timeout):
                    raise subprocess.TimeoutExpired("the node", timeout)
        self._reap(0)
        assert self.returncode is not None
        return self.returncode

    def kill(self) -> None:
        if self.poll() is None:
            kill_quietly(self._pid)

    def _reap(self, options: int) -> None:
        if self.returncode is not None:
            return
        try:
            pid, status = os.waitpid(self._pid, options)
        except ChildProcessError:  # the program ignores SIGCHLD, or reaps all children itself
            pid, status = self._pid, 0
        if pid:
            self.returncode = os.waitstatus_to_exitcode(status)
