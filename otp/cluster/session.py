"""The node's side of its lease: starts the `LeaseHolder` process, and answers it."""

from __future__ import annotations

import hashlib
import os
import socket
import subprocess
import time
from collections import deque
from contextlib import suppress
from typing import Final, Protocol

import msgspec

from otp.cluster import messages
from otp.cluster.board import Board, Claim, Member
from otp.cluster.enforcer import now
from otp.cluster.rule import HAND_OVER_SECONDS_MAX, KILL, STOP
from otp.core.loop.containment import critical
from otp.core.loop.reactor import Reactor, Timer
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import NodeConfig
from otp.core.system.descriptors import is_readable
from otp.core.system.frozen import python_command
from otp.core.system.kill_switch import KillSwitch

LEAVE_SECONDS_MAX: Final = 1.0
"""How long a stopping node that holds nothing waits for the store. Then its lease expires."""
RETRY_SECONDS_MIN: Final = 0.05
RETRY_SECONDS_MAX: Final = 30.0
"""The pause before the next lease holder doubles up to this limit while none gets a lease."""
DEAD_SESSIONS_MAX: Final = 8
"""A node removes this many of its earlier sessions from the board. Older ones expire."""


class Listener(Protocol):
    """The part of the node that runs the singletons."""

    def claim(self) -> Claim:
        """Returns what the node wants. It gives up the slots outside `holds` with this call."""

    def board_received(self, board: Board) -> None:
        """Answers the last claim. The session is no member yet if it has to wait for its name."""

    def problem_changed(self, text: str) -> None:
        """Reports an outage of the store or a refusal, once. An empty text reports its end."""

    def hindrance_changed(self, text: str) -> None:
        """Reports what delays renewals although the store answers. An empty text: nothing."""

    def deadline_near(self, seconds_left: float) -> None:
        """Gives the singletons a last chance to stop gracefully."""

    def lease_renewed(self) -> None:
        """Follows `deadline_near` if the store has answered in time after all."""

    def lease_lost(self, reason: str) -> None:
        """Reports the end of the session. The kernel is killing its processes."""


class Session:
    """The node's current session. After `lease_lost`, `start` begins the next one."""

    def __init__(self, config: NodeConfig, reactor: Reactor, listener: Listener) -> None:
        assert config.cluster is not None, "only the nodes of a cluster have a lease"
        self._cluster = config.cluster
        self._root = config.root.id
        self._member = member_of(config)
        self._reactor = reactor
        self._listener = listener
        self._decoder = msgspec.json.Decoder(messages.ToNode)
        self.id = ""
        self.pid = 0
        """The process id of the lease holder, or 0."""
        self.board = Board()
        self.problem = ""
        """Why the last round failed, or the last session ended early."""
        self.dead_etcd: tuple[str, ...] = ()
        """The endpoints that do not answer the lease holder."""
        self.retry_seconds = RETRY_SECONDS_MIN
        """How long to wait between `lease_lost` and `start`."""
        self._dead = deque[str](maxlen=DEAD_SESSIONS_MAX)
        self._channel: FrameSocket | None = None
        self._deadline: float | None = None
        self._stop_timer: Timer | None = None
        self._is_near_deadline = False
        self._has_claimed = False
        self._is_poked = False
        self._reported = (False, "")
        """Whether the listener knows of a store error, and the refusal that it knows of."""
        self._hindrance = ""

    def start(self, switch: KillSwitch) -> None:
        """Starts a lease holder. All processes of the previous session must have exited."""
        assert self._channel is None, "the previous session has ended"
        if self._has_claimed:
            self._dead.append(self.id)
        self.id = f"{time.time_ns():016x}{os.urandom(4).hex()}"  # see `Board.id`
        self._has_claimed = False
        try:
            self._channel = self._spawn(switch)
        except OSError as error:
            reason = f"its lease holder could not start: {error}"
            self._stop_timer = self._reactor.after(0, lambda: self._fail(reason))
            return
        self._reactor.read(self._channel, self._receive)
        setup = messages.Setup(
            cluster=self._cluster,
            root=self._root,
            session=self.id,
            member=self._member,
            dead=tuple(self._dead),
            last_board=self.board,
        )
        self._send(setup)

    @critical
    def poke(self) -> None:
        """Makes the lease holder ask for the claim now, instead of at the next renewal."""
        if not self._is_poked:
            self._is_poked = True
            self._send(messages.ClaimChanged())

    def close(self, *, is_reaped: bool) -> None:
        """Ends the session. If its processes are reaped, other nodes can take over at once."""
        channel = self._channel
        if channel is not None and is_reaped and self._has_claimed:
            self._send(messages.Leave())
            is_holder = self.board.is_holder(self.id)
            end = now() + (HAND_OVER_SECONDS_MAX if is_holder else LEAVE_SECONDS_MAX)
            with suppress(EOFError):
                while is_readable(channel.fileno(), end - now()):
                    channel.receive()
        self._disconnect()

    def _spawn(self, switch: KillSwitch) -> FrameSocket:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            fds = (theirs.fileno(), switch.holder_fd)
            process = subprocess.Popen(
                python_command("otp.cluster.lease_holder", *map(str, fds)),
                pass_fds=fds,
                process_group=0,  # survives a kill of the node's group, and then leaves the board
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
            )
            process.returncode = 0  # the node reaps all its children, so `subprocess` must not
            self.pid = process.pid
            switch.holder_started(process.pid)
            return FrameSocket(socket.socket(fileno=ours.detach()))

    def _send(self, message: messages.ToHolder) -> None:
        if self._channel is not None:
            self._channel.send(msgspec.json.encode(message))
            self._flush()

    def _flush(self) -> None:
        if self._channel is not None:
            with suppress(EOFError):  # `_receive` reports it
                is_done = self._channel.flush()
                self._reactor.write(self._channel, None if is_done else self._flush)

    def _receive(self) -> None:
        channel = self._channel
        assert channel is not None, "the reactor has forgotten a closed channel"
        try:
            frames = channel.receive()
        except EOFError:
            if self._deadline is not None and now() >= self._deadline:
                self._lose(f"it was not renewed for {KILL * self._cluster.lease:g} s")
            else:
                self._fail("its lease holder was killed")
            return
        for frame in frames:
            if self._channel is not channel:
                return
            match self._decoder.decode(frame):
                case messages.AskClaim():
                    self._is_poked = True  # the answer includes what `claim` itself changes
                    self._has_claimed = True
                    self._send(messages.Claimed(self._listener.claim()))
                    self._is_poked = False
                case messages.Outcome() as outcome:
                    self._apply(outcome)
                case messages.Ended(reason):
                    self._fail(reason)

    def _apply(self, outcome: messages.Outcome) -> None:
        self.problem = outcome.store_error or outcome.refusal
        # The text of a store error varies during one outage.
        state = (bool(outcome.store_error), outcome.refusal)
        if state != self._reported:
            self._reported = state
            self._listener.problem_changed(self.problem)
        if outcome.hindrance != self._hindrance:
            self._hindrance = outcome.hindrance
            self._listener.hindrance_changed(outcome.hindrance)
        if outcome.deadline is not None:
            self._extend(outcome.deadline)
        if outcome.board is not None:
            self.board = outcome.board
            self.dead_etcd = outcome.dead_etcd
            self._listener.board_received(outcome.board)

    def _extend(self, deadline: float) -> None:
        self._deadline = deadline
        self.retry_seconds = RETRY_SECONDS_MIN
        if self._stop_timer is not None:
            self._stop_timer.cancel()
        stop_at = deadline - (KILL - STOP) * self._cluster.lease
        self._stop_timer = self._reactor.after(stop_at - now(), lambda: self._warn(deadline))
        if self._is_near_deadline:
            self._is_near_deadline = False
            self._listener.lease_renewed()

    def _warn(self, deadline: float) -> None:
        seconds_left = deadline - now()
        if seconds_left > 0:  # otherwise the node was frozen, and `_receive` reports the loss
            self._is_near_deadline = True
            self._listener.deadline_near(seconds_left)

    def _fail(self, reason: str) -> None:
        self.problem = reason  # otherwise the status blames a silent store until the next round
        self._lose(reason)

    def _lose(self, reason: str) -> None:
        if self._deadline is None:
            self.retry_seconds = min(2 * self.retry_seconds, RETRY_SECONDS_MAX)
        self._disconnect()
        self._listener.lease_lost(reason)

    def _disconnect(self) -> None:
        if self._stop_timer is not None:
            self._stop_timer.cancel()
        if self._channel is not None:
            self._reactor.forget(self._channel)
            self._channel.close()
        self._channel = None
        self._deadline = None
        self._is_near_deadline = False
        self._hindrance = ""
        self.pid = 0


def member_of(config: NodeConfig) -> Member:
    """Returns the part of a node's entry on the board that never changes."""
    assert config.cluster is not None, "only the nodes of a cluster have an entry"
    return Member(
        node=config.name,
        lease=config.cluster.lease,
        peers=tuple(config.peers),
        authkey_hash=_authkey_hash(config),
        address=config.address if config.cluster.discover else None,
    )


def _authkey_hash(config: NodeConfig) -> str:
    """Returns a hash that tells two clusters apart, but is too short to reveal the key."""
    if config.tls is not None or not config.listen:
        return ""  # the node may have a random key
    return hashlib.sha256(b"otp cluster " + config.authkey).hexdigest()[:4]
