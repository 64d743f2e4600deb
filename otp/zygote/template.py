"""Turns a fork of a program into a template: a zygote whose workers inherit that program's state.

The files, buffers and garbage of this process belong to the program, which still runs. So a
template imports nothing, and never flushes, removes or collects them.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Callable, Collection
from typing import NoReturn

from otp.core.reactor import Reactor
from otp.core.system import stack_text, stacks
from otp.core.system.linux import kill_quietly, protect_from_oom, raise_open_files, set_process_name
from otp.worker import process_end, shared_buffers, shared_memory
from otp.zygote import libraries, worker_setup
from otp.zygote.zygote import Zygote

KILL_DELAY_SECONDS = 1.0
"""How long children may still run once the program has died, or has stopped waiting for them."""

ExitListener = Callable[[Reactor, int], None]
"""Runs in the template, with the pid of a child that has exited."""


class Template:
    """Runs the zygote, and kills its children when the program closes the socket `lifeline`.

    The node cannot do that: its own lifeline also closes for a shutdown, which may have no limit.
    """

    def __init__(self, lifeline: socket.socket, on_exit: ExitListener) -> None:
        self._lifeline = lifeline
        self._on_exit = on_exit

    def run(self, node: socket.socket) -> NoReturn:
        """Serves until the node exits."""
        os.setpgid(0, 0)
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
        """Begins to watch the lifeline."""

        def closed() -> None:
            reactor.forget(self._lifeline)
            reactor.after(KILL_DELAY_SECONDS, kill)

        def kill() -> None:
            for pid in children:
                kill_quietly(pid)
            reactor.after(KILL_DELAY_SECONDS, kill)  # the node restarts them until it stops

        reactor.read(self._lifeline, closed)

    def child_exited(self, reactor: Reactor, pid: int) -> None:
        """Tells the program's listener."""
        self._on_exit(reactor, pid)


def _has_resource_tracker() -> bool:
    module = sys.modules.get("multiprocessing.resource_tracker")
    return module is not None and module._resource_tracker._fd is not None
