"""Turns a fork of a program into a template: a zygote whose workers inherit that program's state.

The files, buffers and garbage of this process belong to the program, which still runs. So a
template imports nothing, and never flushes, removes or collects them.

It stays in the program's process group. There it gets the Ctrl-C of a terminal, and passes it on
to the workers, which have sessions of their own.
"""

from __future__ import annotations

import os
import signal
import socket
import sys
from collections.abc import Collection
from contextlib import suppress
from typing import NoReturn, Protocol

from otp.core.loop.reactor import Reactor
from otp.core.system import stack_text, stacks
from otp.core.system.linux import kill_quietly, protect_from_oom, raise_open_files, set_process_name
from otp.worker import process_end, shared_buffers, shared_memory
from otp.zygote import libraries, worker_setup
from otp.zygote.zygote import Zygote

KILL_DELAY_SECONDS = 1.0
"""How long children may still run once the program has died, or has stopped waiting for them."""

_FOR_THE_PROGRAM = (
    *(signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM),
    *(signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU, signal.SIGUSR1, signal.SIGUSR2),
)
"""Signals that a terminal or a script sends to a whole group. The program may survive them."""


class Workers(Protocol):
    """The program's record of its workers. These methods run in the template."""

    def is_worker(self, pid: int) -> bool:
        """Whether this child runs the program's code."""

    def child_exited(self, reactor: Reactor, pid: int) -> None:
        """Called for every child."""


class Template:
    """Runs the zygote, and kills its children when the program closes the socket `lifeline`.

    The node cannot do that: its own lifeline also closes for a shutdown, which may have no limit.
    """

    def __init__(self, lifeline: socket.socket, workers: Workers) -> None:
        self._lifeline = lifeline
        self._workers = workers

    def run(self, node: socket.socket) -> NoReturn:
        """Serves until the node exits."""
        for number in _FOR_THE_PROGRAM:
            signal.signal(number, signal.SIG_IGN)
        set_process_name("otp-template")
        raise_open_files()
        protect_from_oom()
        shared_buffers.disown()
        process_end.keep_inherited()

        # The program may itself be a worker of another node.
        process_end.is_forked_again = False
        worker_setup.current = worker_setup.WorkerSetup()
        libraries.forget_hooks()
        stacks.uninstall()

        stacks.install()
        stack_text.first_hidden = sys._getframe()
        if not _has_resource_tracker():  # the program's tracker outlives a crash anyway
            shared_memory.install()
        Zygote(node, self).run()
        os._exit(0)

    def started(self, reactor: Reactor, children: Collection[int]) -> None:
        """Begins to watch the lifeline, and to pass on Ctrl-C."""

        def interrupt(*_: object) -> None:
            for pid in filter(self._workers.is_worker, children):
                with suppress(OSError):  # it has exited
                    os.killpg(pid, signal.SIGINT)

        def closed() -> None:
            reactor.forget(self._lifeline)
            reactor.after(KILL_DELAY_SECONDS, kill)

        def kill() -> None:
            for pid in children:
                kill_quietly(pid)
            reactor.after(KILL_DELAY_SECONDS, kill)  # the node restarts them until it stops

        signal.signal(signal.SIGINT, interrupt)
        reactor.read(self._lifeline, closed)

    def child_exited(self, reactor: Reactor, pid: int) -> None:
        """Tells the program's record."""
        self._workers.child_exited(reactor, pid)


def _has_resource_tracker() -> bool:
    module = sys.modules.get("multiprocessing.resource_tracker")
    return module is not None and module._resource_tracker._fd is not None
