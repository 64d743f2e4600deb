"""A node's way to the record store: its delays, and a lease holder that runs the real rule."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from otp.cluster.board import Board
from otp.cluster.lease_holder import RETRY_SHARE
from otp.cluster.rule import KILL, STOP, LeaseLost, Refused, Rule
from otp.cluster.session import member_of
from tests.otp.updates.simulated_node import LATENCY

TIMEOUT_SHARE = 0.125
"""How long a node waits for a reply that is lost, as a share of the lease."""


class Link(NamedTuple):
    """The seconds that one node's requests take. Each varies by up to the share `jitter`.

    `before` is the share of that time that passes before the store carries the request out.
    `late` is the share of the writes that get no reply in time. Some of those also arrive late.
    With `shows_winner`, a failed swap returns the current board, as in etcd.
    Requests that reach the store before the time `down_until` get no reply.
    """

    read: float = 0.0
    write: float = 0.0
    jitter: float = 0.0
    before: float = 0.5
    late: float = 0.0
    shows_winner: bool = False
    yields: bool = True
    down_until: float = 0.0


NO_DELAY = Link()


class NeverYields(Rule):
    """Competes for every write, whoever has the turn."""

    def _pause_for_others(self, board, proposal, now):
        return 0.0


def draw_links(dice, names, slowest):
    """Returns a link for each node: to a distant etcd, or to a slow API server.

    `slowest` is the usual time of a read and a write together, for the farthest node.
    """
    is_etcd = dice.random() < 0.5
    late = dice.choice([0, 0, 0.03])
    old_share = dice.choice([0, 0, 0.4])
    links = {}
    for name in names:
        if is_etcd:
            seconds = slowest / 2 * dice.choice([0.01, 0.5, 1])
            link = Link(read=seconds, write=seconds, jitter=0.1, shows_winner=True)
        else:
            link = Link(read=LATENCY, write=slowest, jitter=0.33, before=1)
        links[name] = link._replace(late=late, yields=dice.random() >= old_share)
    return links


class Session:
    """Stands for `Session` and its lease holder. A claim and its answer each take a moment."""

    retry_seconds = 0.05
    dead_etcd = ()

    def __init__(self, node, world):
        self.id = ""
        self.problem = ""
        self._node = node
        self._world = world
        self._dead = []
        self.board = Board()
        self._rule = None
        self._timers = {}

    @property
    def _link(self):
        return self._world.links.get(self._node.name, NO_DELAY)

    def connect(self, config, reactor, listener):
        self._listener = listener
        self._member = member_of(config)
        return self

    def start(self, switch):
        self._dead.append(self.id)
        self.id = f"{next(self._world.serials):04}"
        kind = Rule if self._link.yields else NeverYields
        self._rule = kind(self.id, self._member, dead=self._dead, last_board=self.board)
        self._deadline = None
        self._written = None
        self._is_renewed = False
        self._switch = switch
        self._is_near = False
        self._is_in_round = False
        self._is_poked = False
        switch.is_armed = True
        self.poke()

    def poke(self):
        if self._rule is not None and not self._is_poked:
            self._is_poked = True
            if not self._is_in_round:
                self._set("round", LATENCY, self._ask)

    def close(self, *, is_reaped):
        if self._rule is not None and is_reaped and not self._node.is_cut:
            self._world.write(self._rule.leave(self._world.board) or self._world.board)
        self._end()

    def lose(self, reason):
        """Ends the lease holder. The node may reap its singletons before it hears of that."""
        if self._rule is not None:
            self._end()
            self._switch.close()
            seconds = self._world.luck.choice([0, LATENCY])
            self._set("lost", seconds, partial(self._listener.lease_lost, reason))

    def _end(self):
        self._rule = None
        for timer in self._timers.values():
            timer.cancel()

    def _set(self, name, seconds, callback):
        if name in self._timers:
            self._timers[name].cancel()
        self._timers[name] = self._node.reactor.after(seconds, callback)

    def _ask(self):
        self._is_in_round = True
        claim = self._listener.claim()
        self._is_poked = False
        self._set("round", LATENCY, partial(self._begin, claim))

    def _request(self, seconds, carry_out, answered):
        """The store carries out a request that has been sent, even if the session ends."""
        if not seconds:
            answered(carry_out())
            return
        rule = self._rule
        seconds *= 1 + self._link.jitter * self._world.luck.uniform(-1, 1)

        def arrived():
            if self._world.clock.now() < self._link.down_until:
                if self._rule is rule:
                    self._set("round", self._outage_seconds(), self._time_out)
                return
            answer = carry_out()
            if self._rule is rule:
                self._set("round", (1 - self._link.before) * seconds, partial(answered, answer))

        self._world.clock.after(self._link.before * seconds, arrived)

    def _outage_seconds(self):
        """A member of etcd is silent until it misses its leader, and then refuses at once."""
        return self._world.luck.uniform(0, TIMEOUT_SHARE * self._member.lease)

    def _read(self, claim):
        if self._node.is_cut:
            self._set("round", LATENCY, partial(self._fail, "the store does not answer"))
            return
        self._request(self._link.read, lambda: self._world.board, partial(self._propose, claim))

    def _begin(self, claim):
        written = self._written
        self._written = None
        can_skip = self._rule.can_skip_read(claim, self._node.reactor.now())
        if written is not None and can_skip and not self._node.is_cut:
            self._propose(claim, written)
        else:
            self._read(claim)

    def _propose(self, claim, found):
        try:
            board = self._rule.propose(found, claim, self._node.reactor.now())
        except LeaseLost as error:
            self.lose(str(error))
            return
        except Refused as error:
            self._fail(str(error))
            return
        self._follow_deadline()
        self._listener.hindrance_changed(self._rule.hindrance)

        swap = partial(self._swap, found, board)
        if board is None:
            self._set("round", LATENCY, partial(self._answer, found))
        elif self._link.late and self._world.luck.random() < self._link.late:
            timeout = TIMEOUT_SHARE * self._member.lease
            self._world.clock.after(self._world.luck.uniform(0, 1.5 * timeout), swap)
            self._set("round", timeout, self._time_out)
        else:
            self._request(self._link.write, swap, partial(self._swapped, claim, board))

    def _swap(self, expected, board):
        if self._world.board is expected:
            self._world.write(board)
        return self._world.board

    def _swapped(self, claim, board, current):
        if current is board:
            self._written = board
            self._rule.confirm(board, self._node.reactor.now())
            self._follow_deadline()
            self._set("round", LATENCY, partial(self._answer, board))
        elif self._link.shows_winner:
            self._propose(claim, current)
        else:
            self._read(claim)

    def _follow_deadline(self):
        if not self._rule.has_joined or self._rule.deadline == self._deadline:
            return
        self._deadline = self._rule.deadline
        self._is_renewed = True
        seconds_left = self._deadline - self._node.reactor.now()
        self._set("warn", seconds_left - (KILL - STOP) * self._member.lease, self._warn)
        self._set("kill", seconds_left, partial(self.lose, "it was not renewed"))

    def _answer(self, board):
        self._set_problem("")
        if self._is_renewed and self._is_near:
            self._is_near = False
            self._listener.lease_renewed()
        self.board = board
        self._listener.board_received(board)
        self._rest(self._rule.next_round() + self._world.late_seconds - self._node.reactor.now())

    def _time_out(self):
        self._set_problem("the store does not answer")
        self._rest(RETRY_SHARE * self._member.lease)

    def _fail(self, problem):
        self._set_problem(problem)
        self._rest(max(self._world.late_seconds / 2, RETRY_SHARE * self._member.lease))

    def _set_problem(self, problem):
        if problem != self.problem:
            self.problem = problem
            self._listener.problem_changed(problem)

    def _rest(self, seconds):
        self._is_in_round = False
        self._set("round", LATENCY if self._is_poked else seconds, self._ask)

    def _warn(self):
        self._is_near = True
        self._is_renewed = False
        self._listener.deadline_near((KILL - STOP) * self._member.lease)
