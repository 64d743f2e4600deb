"""Draws a tree and a series of faults and requests from a seed, and runs them on three nodes."""

from __future__ import annotations

import itertools
import random
import traceback
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from unittest import mock

import msgspec

from otp.cluster.board import Board
from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.protocol.frames import Failure
from otp.core.tree import (
    HealthConfig,
    PerKeyConfig,
    UpdateConfig,
    WireChild,
    WireProbe,
    WireSupervisor,
    walk,
)
from otp.core.views.cluster import NodeReport
from otp.spec.diff import digest
from otp.spec.replicas import expanded
from tests.otp.updates.simulated_node import CRASH, FakeReactor, ignore
from tests.simulation.cluster.checks import KEYS, Checks, Violation
from tests.simulation.cluster.machine import LEASE, NAMES, Node
from tests.simulation.cluster.store import draw_links

EPOCH = 1_800_000_000
STEPS = 16
PAUSES = (0.005, 0.015, 0.05, 0.3, 1, 4, 15)
DELAYED_SHARE = 0.25
"""The share of the seeds whose store is slow or distant. They cost more CPU time."""
EVENTS_MAX = 20_000
"""In one wait. More than that are a loop in which the time stands still."""
PARTS = ("beat", "group", "team", "rooms", "job")
ACTIONS = {
    "crash": 4,
    "cut": 2,
    "lose_lease": 1,
    "stop_child": 3,
    "start_child": 2,
    "use_keys": 2,
    "deploy": 3,
    "rollback": 1,
    "reload": 2,
    "restart": 1,
    "cancel": 1,
    "stop_node": 1,
    "power_off": 1,
}
"""The methods of `World` that a step can call, with their weights."""

_encode = msgspec.json.Encoder(order="deterministic").encode


class Result(NamedTuple):
    trace: str
    problem: str | None


def shop(parts, strategy, version):
    """Each version changes the arguments of some children. Odd ones have another singleton."""

    def actor(id, **fields):
        return WireChild(id, modules=("shop",), **fields)

    args = b"%d" % version
    leaf = actor("leaf", singleton=True, payload=b"%d" % (version // 2))
    optional = (
        actor("beat", singleton=True, payload=args),
        WireSupervisor("group", (actor("sibling"), leaf), strategy=strategy),
        WireSupervisor("team", (actor("one"), actor("two")), strategy=strategy, singleton=True),
        WireSupervisor(
            "rooms",
            (actor("room", restart="temporary"),),
            strategy="simple_one_for_one",
            per_key=PerKeyConfig(idle=60, max=10),
            singleton=True,
        ),
        actor(
            "job",
            schedule="* * * * *",
            timezone="UTC",
            restart="never",
            autostart=False,
            singleton=True,
        ),
    )
    children = (
        actor("migrate", restart="transient", health=HealthConfig(ready=WireProbe("exit"))),
        actor("web", update=UpdateConfig(order="start_first")),
        *(child for child in optional if child.id in parts),
        *([actor("extra", singleton=True)] if version % 2 else []),
    )
    return expanded(WireSupervisor("shop", children, max_restarts=1_000))


class World:
    """By default, the seed chooses two `parts` of the tree: each singleton costs time."""

    late_seconds = 0.25 * LEASE
    """An idle lease holder oversleeps by this much, since renewals take most of the CPU time."""

    def __init__(self, seed, parts=None):
        self._dice = random.Random(seed)
        self.luck = random.Random(f"luck {seed}")
        """Decides how long things take."""
        self._delays = random.Random(f"delays {seed}")
        self.clock = FakeReactor()
        self.board = Board()
        self.links = {}
        """The delays between each node and the store."""
        self.serials = itertools.count(1)
        self.discovers = seed % 2 == 1
        """Whether the nodes have no `peers`, and a new address after each start."""
        self.ports = itertools.count(1)
        self.checks = Checks(self)
        self.lines = []
        self.nodes = {}
        self._parts = parts or self._dice.sample(PARTS, 2)
        strategy = self._dice.choice(["one_for_one", "rest_for_one", "one_for_all"])
        self._tree = partial(shop, self._parts, strategy)
        self._epoch = EPOCH + self._dice.randrange(60)
        self._broken = set()  # releases, each with the address that does not start
        self._last_rows = {}
        self.log("all", f"{strategy} {self._parts}")

    def wall_clock(self):
        return self._epoch + self.clock.now()

    def log(self, name, what):
        if not isinstance(what, str):
            what = _encode(what).decode()
        self.lines.append(f"{self.clock.now():8.3f} {name} {what}")

    def write(self, board):
        self.checks.written(self.board, board)
        self.board = board

    def new_reporter(self, *args, **options):
        """Nodes report nothing here, which saves CPU time. `lasting.py` judges their reports."""
        return SimpleNamespace(current=NodeReport(), update_ended=ignore)

    def end_run(self, node, process):
        node.kernel.exit(process, NORMAL)

    def wait(self, seconds):
        is_over = []
        self.clock.after(seconds, partial(is_over.append, True))
        for _ in range(EVENTS_MAX):
            self.checks.after_event()
            if is_over:
                return
            self.clock.step()
        raise Violation("the time stands still")

    def start_nodes(self):
        for name in NAMES:
            if name not in self.nodes or not self.nodes[name].is_up:
                self.start_node(name)

    def play(self):
        if self._delays.random() < DELAYED_SHARE:
            self.links = draw_links(self._delays, NAMES, self._delays.choice([0.4, 1.2]))
            self.late_seconds = 0.0
            self.log("all", str(self.links))
        self.start_nodes()
        self.wait(self._dice.choice([1, 15, 15, 15]))
        self.start_keys(KEYS)
        for _ in range(STEPS):
            node = self.nodes[self._dice.choice(NAMES)]
            if node.is_up:
                (action,) = self._dice.choices([*ACTIONS], [*ACTIONS.values()])
                self.log(node.name, f">>> {action}")
                getattr(self, action)(node)
            else:
                self.start_node(node.name)
            self.wait(self._dice.choice(PAUSES))
            self._look_at(node)
        self._recover()

    def _recover(self):
        """Ends the faults, and gives the cluster time to repair itself."""
        self.log("all", ">>> the faults end")
        self._broken.clear()
        self.wait(max(0, *(node.cut_until - self.clock.now() for node in self.nodes.values())))
        for _ in range(3):  # a node may still be stopping
            self.start_nodes()
            self.wait(2 * LEASE / 3)
        self.wait(65 if "job" in self._parts else LEASE)
        self.start_keys(KEYS)
        self.wait(5)
        for node in self.nodes.values():
            self._look_at(node)
            self.log(node.name, node.get(requests.GetCluster()))
            self.log(node.name, node.get(requests.GetDeclared()).finished)
        self.checks.at_end()

    def _look_at(self, node):
        """Logs the rows of `otp ps` that have changed. The first two are real processes."""
        if node.is_up:
            rows = node.get(requests.NodeInfo())[2:]
            self.log(node.name, "ps " + " ".join(f"{row.path}={row.status}" for row in rows))
            for row in rows:
                if self._last_rows.get((node, row.path)) != row:
                    self._last_rows[node, row.path] = row
                    self.log(node.name, row)

    # ------------------------------------------------------------ faults

    def start_node(self, name):
        self.log(name, ">>> start_node")
        skew = self._dice.uniform(-2, 2)
        node = Node(self, name, tree=self._tree(0), release="v1", skew=skew)
        node.kernel.is_broken = lambda one: (one.release.name, one.address) in self._broken
        self.nodes[name] = node
        node.start()

    def stop_node(self, node):
        self._ask(node, requests.StopNode())

    def power_off(self, node):
        node.power_off()

    def crash(self, node):
        if processes := node.kernel.alive():
            node.kernel.exit(self._dice.choice(processes), CRASH)

    def cut(self, node):
        node.cut_until = self.clock.now() + self._dice.uniform(0.5, 1.2) * LEASE

    def lose_lease(self, node):
        node.session.lose("its lease holder was killed")

    # ------------------------------------------------------------ requests

    def _ask(self, node, request, address="node", then=None):
        def answered(answer):
            self.log(node.name, f"answer to {request}: {answer}")
            if then is not None:
                then(answer)

        node.ask(request, answered, address)

    def _child(self, node):
        children = walk(node.get(requests.GetDeclared()).tree)
        return self._dice.choice([address for address, _, above in children if not above.per_key])

    def stop_child(self, node, address=None):
        if node.name == NAMES[-1]:  # so one candidate always remains
            return
        address = address or self._child(node)
        above, _, id = address.rpartition("/")
        self.checks.stop_requested(node, address)

        def stopped(answer):
            if answer is None:
                self.checks.stopped_by_hand(node, address)

        self._ask(node, requests.StopChild(id), above or "/", stopped)

    def start_child(self, node):
        address = self._child(node)
        above, _, id = address.rpartition("/")
        self.checks.started_by_hand(node, address)

        def started(answer):
            if isinstance(answer, Failure) and answer.text.startswith("start_failed"):
                self.checks.start_failed(node, address)

        self._ask(node, requests.RestartChild(id), above or "/", started)

    def use_keys(self, node):
        self.start_keys(self._dice.sample(KEYS, 2))

    def start_keys(self, keys):
        """Tries to start keys on every node, as if their mailrooms had outdated routes."""
        for key in keys:
            for each in self.nodes.values():
                if each.is_up:
                    each.start_key("rooms", key)

    def _update(self, node, request):
        def progressed(info):
            if info.has_ended:
                self.log(node.name, info)
                self.checks.update_ended(node, info)
            else:
                self.log(node.name, f"{info.id} {info.state} {info.child} {info.phase}")
                node.ask(requests.WatchUpdate(info.id, info.version), progressed)

        node.ask(request, progressed)

    def deploy(self, node):
        release = f"r{next(self.serials)}"
        if self._dice.random() < 0.3:
            self._broken.add((release, self._child(node)))
        node.releases.on_disk = release
        tree = self._tree(self._dice.randrange(4))
        self._update(node, requests.Deploy(f"deploy-{release}", tree=tree))

    def rollback(self, node):
        self._update(node, requests.Rollback(f"rollback-{next(self.serials)}"))

    def reload(self, node):
        seen = digest(node.get(requests.GetDeclared()).tree)
        tree = self._tree(self._dice.randrange(4))
        self._update(node, requests.Update(f"reload-{next(self.serials)}", tree=tree, seen=seen))

    def restart(self, node):
        address = self._child(node)
        self.checks.started_by_hand(node, address)
        id = f"restart-{next(self.serials)}"
        self._update(node, requests.Update(id, restart=((address,),)))

    def cancel(self, node):
        for info in node.get(requests.ListUpdates()):
            if not info.has_ended:
                node.get(requests.CancelUpdate(info.id))


def run(seed, script=None, parts=None, kind=World):
    world = kind(seed, parts)
    problem = None
    # The supervisors read the time for their reports, and draw the jitter of their delays.
    with mock.patch("time.time", world.wall_clock), mock.patch("random.random", world.luck.random):
        try:
            (script or kind.play)(world)
        except Violation as error:
            problem = str(error)
        except Exception:
            problem = traceback.format_exc()
    return Result("\n".join(world.lines), problem)
