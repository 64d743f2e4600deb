"""Many nodes that only keep their leases in a slow store. Without trees, minutes are cheap."""

from __future__ import annotations

import itertools
import random
from functools import partial
from types import SimpleNamespace

from otp.cluster.board import Board, Claim
from otp.core.protocol.frames import NodeConfig
from otp.core.tree import ClusterConfig, WireSupervisor
from tests.otp.updates.simulated_node import FakeReactor, ignore
from tests.simulation.cluster.checks import Violation, require
from tests.simulation.cluster.machine import NodeReactor
from tests.simulation.cluster.store import Link, Session, draw_links
from tests.simulation.cluster.world import Result

SUPPORTED_SHARE = 1 / 3
"""The docs allow this share of the lease for a read and a write of every node."""
SLOWEST_SHARE = 1 / 12
"""And this share for those of one node."""


def etcd(*round_trips):
    """Returns the links of nodes whose requests to etcd take these times."""
    return [Link(read=one, write=one, jitter=0.05, shows_winner=True) for one in round_trips]


def pods(count, *, write, read=0.005):
    """Returns the links of pods whose API server is slow to carry out a request."""
    return [Link(read=read, write=write, jitter=0.33, before=1)] * count


class Candidate:
    """A node that wants the singleton "beat". It listens to its session."""

    is_cut = False
    problem_changed = hindrance_changed = lease_renewed = staticmethod(ignore)

    def __init__(self, crowd, name, lease):
        self.name = name
        self.reactor = NodeReactor(crowd.clock)
        self.holds = {}
        self.report = lambda: None
        self._crowd = crowd
        cluster = ClusterConfig(lease=lease, discover=True)
        config = NodeConfig(name, "", root=WireSupervisor("shop"), authkey=b"", cluster=cluster)
        self.session = Session(self, crowd).connect(config, self.reactor, self)

    def start(self):
        self.session.start(SimpleNamespace(close=ignore))

    def power_off(self):
        self.reactor.is_running = False
        self.holds = {}

    def claim(self):
        return Claim(wants={"beat": 1}, holds=self.holds, report=self.report())

    def board_received(self, board):
        if self.session.id in board.members:
            self.holds = board.members[self.session.id].holds
        require(len(self._crowd.holders()) <= 1, "the singleton runs twice")

    def deadline_near(self, seconds_left):
        self._crowd.stops.append(self.name)

    def lease_lost(self, reason):
        self.holds = {}
        self._crowd.losses.append(self.name)
        self.start()


class Crowd:
    """`stops` has a node's name for each time that it stopped its singletons for lack of a renewal.

    `losses` has the same for lost leases, and `gaps` the seconds between a session's writes.
    """

    late_seconds = 0.0

    def __init__(self, seed, links, lease=15.0):
        self.luck = random.Random(seed)
        self.clock = FakeReactor()
        self.board = Board()
        self.serials = itertools.count(1)
        self.links = {f"n{number}": link for number, link in enumerate(links)}
        self.nodes = [Candidate(self, name, lease) for name in self.links]
        self.stops = []
        self.losses = []
        self.gaps = []
        self._written_at = {}
        for node in self.nodes:
            self.clock.after(self.luck.uniform(0, lease), node.start)

    def write(self, board):
        self.board = board
        now = self.clock.now()
        for session, member in board.members.items():
            if member.beat == board.version:
                self.gaps.append(now - self._written_at.get(session, now))
                self._written_at[session] = now

    def interrupt_store(self, seconds):
        until = self.clock.now() + seconds
        self.links = {name: link._replace(down_until=until) for name, link in self.links.items()}

    def holders(self):
        return [node for node in self.nodes if node.holds]

    def wait(self, seconds):
        is_over = []
        self.clock.after(seconds, partial(is_over.append, True))
        while not is_over:
            self.clock.step()
        return self


def run_crowd(seed):
    """Draws a cluster within the documented limit, whose store becomes slow. One node then dies."""
    dice = random.Random(seed)
    count = dice.randint(2, 10)
    lease = dice.choice([10.0, 15.0, 60.0])
    slowest = min(SUPPORTED_SHARE / count, SLOWEST_SHARE) * lease
    crowd = Crowd(seed, [Link()] * count, lease).wait(lease + 1)
    crowd.links = draw_links(dice, crowd.links, slowest)

    problem = None
    try:
        crowd.wait(5 * lease)
        for holder in crowd.holders():
            holder.power_off()
        crowd.wait(5 * lease)
        # Lost requests, and nodes that never yield, can still cost a lease.
        if all(link.yields and not link.late for link in crowd.links.values()):
            require(not crowd.stops, f"{crowd.stops} have stopped their singletons")
            require(crowd.holders(), "the singleton runs nowhere")
    except Violation as error:
        problem = str(error)
    return Result(f"lease {lease} {crowd.links}\nlost {crowd.losses} gaps {crowd.gaps}", problem)
