"""Opens lanes: direct connections between two processes, without the mailroom.

Two processes of this node get the two ends of a socket pair. For a process on another node, the two
mailrooms make the connection and pass its ends to their nodes.
"""

from __future__ import annotations

import contextlib
import itertools
import socket
from collections.abc import Callable

from otp.core.codec import encode, encode_frame
from otp.core.loop.containment import contained
from otp.core.messages import node_of
from otp.core.network.transport import with_length
from otp.core.protocol.frames import (
    ERROR,
    HELLO,
    Control,
    DialLane,
    Envelope,
    Failure,
    LaneOffered,
    LaneOpened,
    LaneRefused,
)
from otp.core.system.linux import is_confined
from otp.supervisor.spawner import ChildProcess, Spawner

DIALS_MAX = 1_024
"""The limit of connections to other nodes that are being made."""
UNREAD_BYTES_MAX = 16 * 1024
"""A worker with more unread control messages gets no new lanes."""

_CONFINED = Failure("undecodable", "a worker of another user has no lanes; call it instead")


class LaneBroker:
    """Gives each of the two processes its end of a new lane.

    `worker` returns the worker with an address. `send` sends a message to the mailroom, and returns
    False while there is none.
    """

    def __init__(
        self,
        node: str,
        spawner: Spawner,
        *,
        worker: Callable[[str], ChildProcess | None],
        send: Callable[[Control], bool],
    ) -> None:
        self._node = node
        self._spawner = spawner
        self._worker = worker
        self._send = send
        self._dials: dict[int, tuple[ChildProcess, int]] = {}
        self._numbers = itertools.count(1)

    def open(self, process: ChildProcess, ref: int, to: str) -> None:
        """A worker of this node asks for a lane to the process `to`."""
        if is_confined(process.spec):
            self._refuse(process, ref, _CONFINED)
            return
        if node_of(to) not in ("", self._node):
            self._dial(process, ref, to)
            return
        target = self._target(to)
        if isinstance(target, Failure):
            self._refuse(process, ref, target)
            return
        with self._refusing(process, ref):
            ours, theirs = socket.socketpair()
            with ours, theirs:
                self._spawner.send(target, LaneOffered(process.pid), (theirs.fileno(),))
                self._spawner.send(process, LaneOpened(ref, target.pid), (ours.fileno(),))

    def _target(self, to: str) -> ChildProcess | Failure:
        """The worker with this address, or why it can have no lane."""
        target = self._worker(to)
        if target is None or target.spec.kind != "server":
            return Failure("noproc", to)
        if is_confined(target.spec):
            return _CONFINED
        if target.control is None or target.control.waiting > UNREAD_BYTES_MAX:
            return Failure("overloaded", "the process does not read its control messages")
        target.has_lanes = True
        return target

    def _dial(self, process: ChildProcess, ref: int, to: str) -> None:
        if len(self._dials) >= DIALS_MAX:
            text = f"{DIALS_MAX} lanes to other nodes are being opened"
            self._refuse(process, ref, Failure("overloaded", text))
            return
        number = next(self._numbers)
        if self._send(DialLane(number, process.pid, to)):
            self._dials[number] = process, ref
        else:
            self._refuse(process, ref, Failure("disconnected", "the mailroom is restarting"))

    def dialled(self, number: int, pid: str, sock: socket.socket) -> None:
        """The mailroom connected to the process `pid` on another node."""
        process, ref = self._dials.pop(number, (None, 0))
        with sock:
            if process is not None:
                opened = LaneOpened(ref, pid, remote=True)
                with self._refusing(process, ref):
                    self._spawner.send(process, opened, (sock.fileno(),))

    def failed(self, number: int, failure: Failure) -> None:
        """The mailroom could not connect."""
        process, ref = self._dials.pop(number, (None, 0))
        if process is not None:
            self._refuse(process, ref, failure)

    def received(self, to: str, frm: str, sock: socket.socket, *, remote: bool) -> None:
        """A process of another node connected to the process `to`."""
        target = self._target(to)
        if isinstance(target, Failure):
            reply = Envelope(ERROR, frm, self._node, body=encode(target))
        else:
            reply = Envelope(HELLO, frm, target.pid)
        with sock, contained():  # the other end notices that the lane is closed
            sock.setblocking(False)
            with contextlib.suppress(OSError):  # closed already: the other end notices
                sock.send(with_length(encode_frame(reply)))  # it fits into the empty buffer
            if not isinstance(target, Failure):
                self._spawner.send(target, LaneOffered(frm, remote=remote), (sock.fileno(),))

    def process_exited(self, process: ChildProcess) -> None:
        """Forget the lanes that this process is waiting for."""
        for number in [n for n, (owner, _) in self._dials.items() if owner is process]:
            del self._dials[number]

    def mailroom_exited(self) -> None:
        """The connections that the mailroom was making are lost."""
        dials = self._dials
        self._dials = {}
        for process, ref in dials.values():
            self._refuse(process, ref, Failure("disconnected", "the mailroom exited"))

    def _refusing(self, process: ChildProcess, ref: int) -> contained:
        return contained(lambda problem: self._refuse(process, ref, Failure("overloaded", problem)))

    def _refuse(self, process: ChildProcess, ref: int, failure: Failure) -> None:
        self._spawner.send(process, LaneRefused(ref, failure))
