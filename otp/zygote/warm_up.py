"""Makes restarts faster: runs a dummy worker in each spare process, so that memory is copied early.

After a fork, the kernel copies each memory page at the first write to it, and Python writes even to
read an object (its reference count). A spare process that has once run a worker has copied the
pages that a worker needs, and then starts its real worker faster.

To remove this optimisation, delete this file and the calls of `warm_up` before and after a fork.
"""

from __future__ import annotations

import itertools
import socket

from otp.core import pickling
from otp.core.codec import encode
from otp.core.messages import Request
from otp.core.network.transport import with_length
from otp.core.protocol.frames import CALL, Envelope, Shutdown, Spawn
from otp.core.system.file_budget import spare_descriptor
from otp.core.tree import WireChild
from otp.worker import gen_server
from otp.worker.gen_server import From, GenServer
from otp.zygote.child import preload, run_worker
from otp.zygote.start_method import slow_start
from otp.zygote.worker_setup import has_own_debugger

ZYGOTE_RUNS = 20
"""Runs in the zygote itself. After so many, the interpreter has optimised the code, and no child
writes to it."""


class _DummyRequest(Request[int], frozen=True):
    """The request that exercises the call path during a warm-up."""


class _DummyServer(GenServer):
    """The server that answers calls during a warm-up."""

    def handle_call(self, request: _DummyRequest, sender: From[int]) -> int:
        return 0


_SPAWN = Spawn(0, "<>", "", WireChild("", payload=pickling.dumps((_DummyServer, {}, None))))
_CALL = with_length(encode(Envelope(CALL, "", "<>", 1, body=encode(_DummyRequest()))))
_SHUTDOWN = with_length(encode(Shutdown()))


def warm_up(times: int = 1) -> None:
    """Starts a dummy server, lets it handle a call, and shuts it down, all in this process."""
    preload(_SPAWN.child.payload)
    for _ in itertools.repeat(None, times):
        # The dummy worker skips these checks of a real start. They have no side effects.
        slow_start(_SPAWN.child)
        has_own_debugger(_SPAWN)
        control, node = socket.socketpair()
        worker, mailroom = socket.socketpair()
        with control, node, worker, mailroom:
            mailroom.sendall(_CALL)
            mailroom.shutdown(socket.SHUT_WR)  # or the server would wait for its last casts
            node.sendall(_SHUTDOWN)
            run_worker(_SPAWN, control, worker, parent=0)
    gen_server.running = None  # or a child without a server would find the dummy
    spare_descriptor().release()  # or each fork would inherit it
