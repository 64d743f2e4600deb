"""Keeps a daemon under supervision after its launcher, such as `pg_ctl start`, has exited.

With `daemon: true`, the process of a child does not execute the program itself. It forks it, adopts
what it leaves running, and exits with the last of these processes. So the child counts as running
as long as its daemon does. It passes on all signals.
"""

from __future__ import annotations

import os
import resource
import signal
import socket
from typing import NoReturn

from otp.core.system.linux import become_subreaper, children, die_with_parent, kill_quietly, reaped
from otp.core.tree import WireChild


def fork_program(child: WireChild, control: socket.socket) -> None:
    """Returns in a new process, which has to execute the program. Raises OSError.

    This process closes its `control` socket, and exits when the program and all that it has left
    running have exited. If the program fails by itself, it exits at once, and the zygote kills the
    rest.
    """
    become_subreaper()
    own, before = os.getpid(), signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    program = os.fork()
    if program:
        control.close()
        _wait(child, program)
    signal.pthread_sigmask(signal.SIG_SETMASK, before)
    if not die_with_parent(own):
        os._exit(1)


def _wait(child: WireChild, program: int) -> NoReturn:
    last, has_exited, stops = 0, False, False
    while True:
        for pid, last in reaped():
            if pid == program:
                has_exited = True
                if stops:  # it has started its daemon in the same moment
                    _send(child, child.stop_signal, children(os.getpid()))
                elif os.waitstatus_to_exitcode(last) not in child.success_codes:
                    _exit_like(last)
        daemons = children(os.getpid())
        if has_exited and not daemons:
            _exit_like(last)
        number = signal.sigwait(signal.valid_signals())
        if number != signal.SIGCHLD:
            stops = stops or number == child.stop_signal
            _send(child, number, daemons if has_exited else {program})


def _send(child: WireChild, number: int, pids: set[int]) -> None:
    """Passes on a signal. With `stop_group`, the zygote has sent it to the whole process group."""
    group = os.getpid() if child.stop_group and number == child.stop_signal else 0
    for pid in pids:
        if os.getpgid(pid) != group:  # none of them is reaped yet, so each has a group
            kill_quietly(pid, number)


def _exit_like(status: int) -> NoReturn:
    """Exits with the exit code of another process, or by the same signal."""
    if os.WIFSIGNALED(status):
        number = os.WTERMSIG(status)
        if number != signal.SIGKILL:
            signal.signal(number, signal.SIG_DFL)
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # the other process has written its own
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
        os.kill(os.getpid(), number)
    os._exit(os.waitstatus_to_exitcode(status))
