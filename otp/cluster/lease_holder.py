"""`python -m otp.cluster.lease_holder`: the process that renews a node's lease.

It may block on the store, which the node must never do. Its exit, for any reason, kills the node's
singletons: see `enforcer`.
"""

from __future__ import annotations

import math
import os
import select
import signal
import socket
import sys
import time
import traceback
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from otp.cluster.board import Board, Claim
from otp.cluster.enforcer import EnforcementError, Enforcer, now
from otp.cluster.messages import AskClaim, Claimed, Ended, Leave, Outcome, Setup, ToHolder, ToNode
from otp.cluster.rule import HAND_OVER_SECONDS_MAX, LeaseLost, Refused, Rule
from otp.cluster.store import BoardStore
from otp.cluster.turns import RENEW
from otp.copies.records import CoordinationError
from otp.core.network.transport import FrameSocket
from otp.core.system.descriptors import POLL_SECONDS_MAX, is_readable, is_writable
from otp.core.system.linux import set_process_name

RETRY_SHARE: Final = 0.025
"""The pause after a failed request, as a share of the lease."""
LEAVE_RETRY_SECONDS: Final = 0.2
"""The pause after a failed attempt to leave the board."""
LOCK_SHARE: Final = 0.5
"""How long a lease holder may lock a `records_file`, as a share of the lease."""
ROUND_SECONDS_MAX: Final = 120.0
"""A lease holder without a lease is killed and replaced if a round takes this much too long."""


class _NodeLeft(Exception):
    """The node has sent `Leave`."""


class _Node:
    """A blocking connection to the node. `receive` raises EOFError once the node has exited."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.unread = deque[bytes]()
        self._channel = FrameSocket(socket.socket(fileno=fd))
        self._decoder = msgspec.json.Decoder(ToHolder)

    def send(self, message: ToNode) -> None:
        with suppress(EOFError):  # the node's last message may still be unread
            self._channel.send(msgspec.json.encode(message))
            while not self._channel.flush():
                is_writable(self.fd, ROUND_SECONDS_MAX)

    def receive(self) -> ToHolder:
        while not self.unread:
            is_readable(self.fd, ROUND_SECONDS_MAX)
            self.unread.extend(self._channel.receive())
        message: ToHolder = self._decoder.decode(self.unread.popleft())
        if isinstance(message, Leave):
            raise _NodeLeft
        return message

    def ask_claim(self) -> Claim:
        self.send(AskClaim())
        while not isinstance(message := self.receive(), Claimed):
            pass  # `ClaimChanged`, which the answer covers
        return message.claim


class LeaseHolder:
    """Applies the `Rule` of one session to the store."""

    def __init__(self, node: _Node, setup: Setup, switch_fd: int) -> None:
        self._node = node
        self._setup = setup
        self._lease = setup.cluster.lease
        self._rule = Rule(setup.session, setup.member, dead=setup.dead, last_board=setup.last_board)
        self._store: BoardStore | None = None
        self._enforcer: Enforcer | None = None
        """Without one, the node claims nothing. It still reads the board to route its calls."""
        self._refusal = ""
        self._last_sent = Outcome()
        self._lock_ends_at = math.inf
        try:
            self._enforcer = Enforcer(switch_fd)
        except EnforcementError as error:
            self._refusal = str(error)

    def run(self) -> None:
        """Returns when the session is over. The process must then exit at once."""
        try:
            while True:
                self._set_timer(self._deadline())
                outcome = self._round(self._node.ask_claim())
                self._send(outcome)
                self._wait(self._next_round(outcome))
        except LeaseLost as error:
            self._node.send(Ended(str(error)))
        except _NodeLeft:
            self._leave()
        except EOFError:
            if self._enforcer is not None and self._enforcer.kill_all(self._lease):
                self._leave()

    def _round(self, claim: Claim) -> Outcome:
        def propose(board: Board) -> Board | None:
            if self._enforcer is None:
                return None
            deadline = self._rule.deadline
            proposal = self._rule.propose(board, claim, now())
            self._send_progress(is_renewed=self._rule.deadline > deadline)
            return proposal

        try:
            if self._store is None:
                setup = self._setup
                self._store = BoardStore(setup.cluster, setup.root, while_locked=self._limit_lock)
            skip_read = self._rule.can_skip_read(claim, now())
            is_written, board = self._store.change(propose, skip_read=skip_read)
        except Refused as error:
            return Outcome(refusal=str(error))
        except CoordinationError as error:
            if error.is_damaged and self._store is not None:
                raise LeaseLost(str(error)) from None  # the next session opens the store again
            return Outcome(store_error=str(error))
        if not is_written:
            return Outcome(board, refusal=self._refusal)
        self._rule.confirm(board, now())
        self._set_timer(self._rule.deadline)  # before the node can start anything
        return Outcome(board, self._rule.deadline, dead_etcd=self._store.dead_members())

    def _send_progress(self, *, is_renewed: bool) -> None:
        """Does not wait for the end of the round, since the deadline may come first."""
        progress = Outcome(store_error=self._last_sent.store_error)
        if is_renewed:
            self._set_timer(self._rule.deadline)
            self._send(replace(progress, deadline=self._rule.deadline))
        elif self._rule.hindrance != self._last_sent.hindrance:
            self._send(progress)

    def _send(self, outcome: Outcome) -> None:
        self._last_sent = replace(outcome, hindrance=self._rule.hindrance)
        self._node.send(self._last_sent)

    def _next_round(self, outcome: Outcome) -> float:
        if outcome.store_error:
            return now() + RETRY_SHARE * self._lease
        if outcome.refusal:
            return now() + RENEW * self._lease
        return self._rule.next_round()

    def _wait(self, until: float) -> None:
        """Returns early if the claim or the board has changed."""
        events = select.poll()
        events.register(self._node.fd, select.POLLIN)
        if self._store is not None:
            document = self._store.document
            until = min(until, now() + document.poll_seconds)
            if document.watch_fd is not None:
                events.register(document.watch_fd, select.POLLIN)
        while not self._node.unread and (seconds := until - now()) > 0:
            for fd, _ in events.poll(1000 * min(seconds, POLL_SECONDS_MAX)):
                if fd == self._node.fd or document.take_notifications():
                    return

    def _leave(self) -> None:
        """Retries only while others wait for a singleton. After a failure, the lease expires."""
        if self._store is None:
            return
        last_try_at = now() + HAND_OVER_SECONDS_MAX - LEAVE_RETRY_SECONDS
        while True:
            try:
                self._store.change(self._rule.leave)
                return
            except CoordinationError as error:
                if error.is_damaged or not self._rule.is_holder or now() >= last_try_at:
                    return
            time.sleep(LEAVE_RETRY_SECONDS)

    def _deadline(self) -> float:
        if self._rule.has_joined:
            return self._rule.deadline
        return now() + self._lease + ROUND_SECONDS_MAX

    def _set_timer(self, at: float) -> None:
        if self._enforcer is not None:
            self._enforcer.set_deadline(min(at, self._lock_ends_at))

    @contextmanager
    def _limit_lock(self) -> Iterator[None]:
        """Kills this process if it freezes with the lock, before the other leases run out too."""
        self._lock_ends_at = now() + LOCK_SHARE * self._lease
        self._set_timer(self._deadline())
        try:
            yield
        finally:
            self._lock_ends_at = math.inf
            self._set_timer(self._deadline())


def main() -> None:
    """`python -m otp.cluster.lease_holder CONTROL SWITCH`; only nodes run it."""
    if len(sys.argv) != 3:
        sys.exit("otp.cluster.lease_holder is started by a node; see the node option `cluster`")
    set_process_name("lease-holder")
    # A signal to all processes of a service must leave the singletons time to stop gracefully.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    node = _Node(int(sys.argv[1]))
    try:
        setup = node.receive()
        assert isinstance(setup, Setup), "it is the first message"
        LeaseHolder(node, setup, int(sys.argv[2])).run()
    except EOFError:
        pass
    except Exception as error:
        traceback.print_exc()
        node.send(Ended(f"its lease holder crashed with {error!r}"))
    os._exit(0)  # the interpreter's cleanup would delay the kill


if __name__ == "__main__":
    main()
