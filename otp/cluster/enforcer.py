"""Ties the life of a node's singletons to the deadline of its lease, inside the lease holder.

A kernel timer kills the lease holder at the deadline. That closes the tripwires which it keeps, and
each of them kills a process group: see `otp.core.system.kill_switch`.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import socket
import struct
import threading
import time
import traceback

from otp.core.network.transport import receive_fds
from otp.core.system import kill_switch
from otp.core.system.call_timer import DeadlineTimer
from otp.core.system.descriptors import is_readable
from otp.core.system.linux import die_with_parent, kill_quietly, open_pidfd

SELF_TEST_SECONDS_MAX = 5.0
"""How long the kernel may take to kill the process of the self-test. It needs milliseconds."""
SWEEP_MIN = 32
"""From this number of tripwires on, those of exited processes are closed."""
_SELF_TEST_DEADLINE_SECONDS = 0.002
_F_GETOWN_EX = 16
_OWNER = struct.Struct("ii")


class EnforcementError(Exception):
    """The kernel cannot enforce the deadline. The text gives the cause and the next step."""


def now() -> float:
    """Returns the time on the clock of deadlines, which also counts while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Enforcer:
    """Keeps the deadline and the tripwires of a session. Raises EnforcementError.

    `fd` is `KillSwitch.holder_fd`. Create it before any thread starts, since its self-test forks.
    Never fork afterwards: a copy of the tripwires would outlive this process.
    """

    def __init__(self, fd: int) -> None:
        try:
            self._timer = DeadlineTimer()
            _self_test()
        except OSError as error:
            cause, _, advice = str(error.strerror or error).partition("; ")
            advice = advice or "run the node outside its sandbox or seccomp profile"
            raise EnforcementError(
                f"the kernel cannot enforce the lease's deadline: {cause}. "
                f"To run singletons here, {advice}"
            ) from None
        self._receiver = socket.socket(fileno=fd)
        self._receiver.set_inheritable(False)
        self._tripwires: list[list[int]] = []
        self._sweep_at = SWEEP_MIN
        self._zygote_fds: list[int] = []
        # A thread, so that starts do not wait for a slow store.
        self._thread = threading.Thread(target=self._run, name="tripwires", daemon=True)
        self._thread.start()

    def set_deadline(self, at: float) -> None:
        """Makes the kernel kill this process when `now` reaches `at`, or at once if it has."""
        self._timer.set(at)

    def kill_all(self, seconds: float) -> bool:
        """Kills the guarded processes after the node has exited, and waits at most `seconds`.

        Returns whether all are reaped, with their orphans. Only then may the lease end early.
        """
        self._receiver.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        match self._zygote_fds:
            case [connection]:
                if not is_readable(connection, seconds):
                    return False
                return os.read(connection, 1) == kill_switch.ALL_REAPED
            case [_, pidfd]:  # the first process of a PID namespace exits after all others
                return is_readable(pidfd, seconds)
            case _:  # the zygote connects before it starts the first guarded process
                return True

    def _run(self) -> None:
        try:
            self._receive()
            for ends in self._tripwires:
                _close(ends)
        except BaseException:  # what was lost is unknown, so the session must end
            try:
                traceback.print_exc()
            finally:
                os._exit(1)

    def _receive(self) -> None:
        while True:
            message, fds = receive_fds(self._receiver, 1)
            if not message:
                return
            if message == kill_switch.ZYGOTE:
                _close(self._zygote_fds)
                self._zygote_fds = fds
                continue
            self._tripwires.append(fds)
            if len(self._tripwires) >= min(self._sweep_at, kill_switch.tripwires_max()):
                self._sweep()

    def _sweep(self) -> None:
        """Closes the tripwires of empty process groups."""
        needed = []
        for ends in self._tripwires:
            if _has_processes(ends[0]):
                needed.append(ends)
                continue
            for end in ends:
                kill_switch.disarm(end)
            _close(ends)
        self._tripwires = needed
        self._sweep_at = max(SWEEP_MIN, 2 * len(needed))


def _has_processes(end: int) -> bool:
    # The kernel translates the group's number from the PID namespace of the child.
    _, group = _OWNER.unpack(fcntl.fcntl(end, _F_GETOWN_EX, bytes(_OWNER.size)))
    if not group:
        return False
    try:
        with contextlib.suppress(PermissionError):
            os.killpg(group, 0)  # older kernels also report an empty group
    except ProcessLookupError:
        return False
    return True


def _close(fds: list[int]) -> None:
    for fd in fds:
        os.close(fd)


def _self_test() -> None:
    """Lets a timer kill a stopped process, whose tripwire must kill a second one. Raises OSError.

    A sandbox may accept all the system calls, and still send no signal.
    """
    with contextlib.ExitStack() as cleanup:
        victim = _fork_stopped(cleanup, has_deadline=False)
        os.setpgid(victim, victim)
        exited = open_pidfd(victim)
        cleanup.callback(os.close, exited)
        first, second = kill_switch.create_tripwire(victim)
        with first, second:
            if not _has_processes(first.fileno()):
                raise OSError("fcntl(F_SETOWN) has no effect")
            _fork_stopped(cleanup, has_deadline=True)
        if not is_readable(exited, SELF_TEST_SECONDS_MAX):
            raise OSError("a test process survived its deadline")


def _fork_stopped(cleanup: contextlib.ExitStack, *, has_deadline: bool) -> int:
    """Forks a process that only SIGKILL ends, even after an error."""
    parent = os.getpid()
    pid = os.fork()
    if pid == 0:
        try:
            if die_with_parent(parent) and has_deadline:
                DeadlineTimer().set(now() + _SELF_TEST_DEADLINE_SECONDS)
        finally:
            while os.getppid() == parent:
                os.kill(os.getpid(), signal.SIGSTOP)
            os._exit(1)
    cleanup.callback(os.waitpid, pid, 0)
    cleanup.callback(kill_quietly, pid)
    return pid
