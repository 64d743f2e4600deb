"""Runs the real rule in a seeded simulation, with drifting clocks, freezes and lost replies.

Each wrong rule must cause an overlap, which shows that the simulation reaches the dangerous cases.
"""

import heapq
import itertools
import math
import random
from collections.abc import Iterator

import pytest

from otp.cluster.board import Board, Claim, Member
from otp.cluster.rule import KILL, LeaseLost, Refused, Rule
from otp.core.protocol.key_slots import SLOTS

LEASE = 10.0
SECONDS = 400.0
SEEDS = range(60)
SINGLETONS = {"beat": 1, "rooms": SLOTS}
Steps = Iterator[float]
"""A simulated process, which yields the seconds until its next step."""


class Overlap(Exception):
    """Two nodes run the same slot."""


class Node:
    def __init__(self, name, dice):
        self.name = name
        self.speed = dice.choice([1.0, 1.2])
        self.offset = dice.uniform(0, 1000)
        self.running = {}
        self.killed_at = math.inf  # in the simulation's time
        self.board = Board()


class Simulation:
    def __init__(self, seed, rule_class):
        self.dice = random.Random(seed)
        self.rule_class = rule_class
        self.time = 0.0
        self.board = Board()
        self.serials = itertools.count()
        self.queue = []
        self.starts = []
        self.nodes = [Node(name, self.dice) for name in "abcc"]  # two share a name
        for node in self.nodes:
            self.schedule(self.sessions(node), 0)

    def schedule(self, steps, seconds):
        heapq.heappush(self.queue, (self.time + seconds, next(self.serials), steps))

    def run(self):
        while self.time < SECONDS:
            self.time, _, steps = heapq.heappop(self.queue)
            if (seconds := next(steps, None)) is not None:
                self.schedule(steps, seconds)
        return self.starts

    def delay(self):
        longest = self.dice.choices([0.05, 0.5 * LEASE, 2 * LEASE], [96, 3, 1])[0]
        return self.dice.uniform(0, longest)

    def clock(self, node):
        return node.offset + node.speed * self.time

    def swap(self, expected, board):
        if self.board is not expected:
            return False
        self.board = board
        return True

    def late_write(self, expected, board) -> Steps:
        yield self.dice.uniform(0, 0.5)
        self.swap(expected, board)

    def sessions(self, node) -> Steps:
        member = Member(node=node.name, lease=LEASE, peers=("a", "b", "c"))
        dead = []
        while True:
            session = str(next(self.serials))
            rule = self.rule_class(session, member, dead=dead, last_board=node.board)
            for seconds in self.rounds(node, session, rule):
                yield seconds
                if self.time >= node.killed_at:
                    break
            node.running = {}
            node.killed_at = math.inf
            if self.dice.random() < 0.3:
                self.board = rule.leave(self.board) or self.board
            dead = self.dice.choice([[session], []])  # a restarted node has forgotten it
            yield self.delay()

    def rounds(self, node, session, rule) -> Steps:
        while self.dice.random() > 0.005:
            yield self.dice.choice([0.01, 1.0])
            wants = {path: size for path, size in SINGLETONS.items() if self.dice.random() < 0.9}
            node.running = {path: mask for path, mask in node.running.items() if path in wants}
            claim = Claim(wants=wants, holds=node.running)
            rule.asked_at = self.clock(node)
            yield self.delay()
            board = self.board
            yield self.delay()
            try:
                proposal = rule.propose(board, claim, self.clock(node))
            except Refused:
                continue
            except LeaseLost:
                return
            if rule.has_joined:  # the read may have shown a write that got no reply
                node.killed_at = (rule.deadline - node.offset) / node.speed
            if proposal is not None:
                if self.dice.random() < 0.1:
                    self.schedule(self.late_write(board, proposal), 0)
                    continue
                yield self.delay()
                if not self.swap(board, proposal):
                    continue
                yield self.delay()
                board = proposal
                rule.answered_at = self.clock(node)
                rule.confirm(board, rule.answered_at)
                node.killed_at = (rule.deadline - node.offset) / node.speed
            yield self.delay()
            node.board = board
            if session in board.members:
                self.start(node, board.members[session].holds)

    def start(self, node, holds):
        assert self.time < node.killed_at < math.inf
        for other in self.nodes:
            is_alive = other is not node and self.time < other.killed_at
            if is_alive and any(mask & holds.get(path, 0) for path, mask in other.running.items()):
                raise Overlap(f"{node.name} and {other.name} at {self.time:.2f} s")
        if "beat" in holds and "beat" not in node.running:
            self.starts.append(node.board.version)
        node.running = holds


class CountsFromTheReply(Rule):
    @property
    def deadline(self):
        return self.answered_at + KILL * LEASE


class CountsFromBeforeTheRead(Rule):
    def _live_others(self, board, now):
        return super()._live_others(board, self.asked_at)


class CreditsFromTheRead(Rule):
    def _settle_unanswered(self, board, now):
        if self._unanswered is not None:
            self._unanswered = self._unanswered._replace(first_sent_at=now)
        super()._settle_unanswered(board, now)


class TrustsEqualClocks(Rule):
    @property
    def deadline(self):
        return self._renewed_at + LEASE


class ForgetsUnansweredWrites(Rule):
    def _must_write(self, now):
        self._proposed_at = None
        return super()._must_write(now)


class ReplacesItsNamesake(Rule):
    def _live_others(self, board, now):
        others = super()._live_others(board, now)
        return {key: other for key, other in others.items() if other.node != self._member.node}


@pytest.mark.parametrize("seeds", [SEEDS[:2], pytest.param(SEEDS, marks=pytest.mark.long)])
def test_no_slot_runs_twice_and_the_fence_grows(seeds):
    for seed in seeds:
        fences = Simulation(seed, Rule).run()
        assert len(fences) > 5, seed
        assert fences == sorted(set(fences)), seed


@pytest.mark.long
@pytest.mark.parametrize(
    "wrong",
    [
        CountsFromTheReply,
        CountsFromBeforeTheRead,
        CreditsFromTheRead,
        TrustsEqualClocks,
        ForgetsUnansweredWrites,
        ReplacesItsNamesake,
    ],
)
def test_the_simulation_catches_a_wrong_rule(wrong):
    with pytest.raises(Overlap):
        [Simulation(seed, wrong).run() for seed in SEEDS]
