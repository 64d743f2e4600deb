"""One node of the simulation, with stand-ins for its kernel, its lease holder and its mailroom."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

from otp.core.messages import KILLED
from otp.core.protocol.frames import NodeConfig
from otp.core.tree import ClusterConfig
from otp.node.wiring import Parts
from otp.supervisor.spawner import LEASE_LOST
from tests.otp.updates.simulated_node import (
    LATENCY,
    FakeMailroom,
    FakeReleaseManager,
    FakeSpawner,
    code,
    ignore,
)
from tests.simulation.cluster.store import Session

NAMES = ("a", "b", "c")
LEASE = 30.0
"""Long, so that a run sees several due times of a job with few renewals."""


class _Event(NamedTuple):
    """A tuple, since the reactor merges equal callbacks at the end of a round."""

    reactor: NodeReactor
    callback: Callable[[], None]

    def __call__(self):
        if self.reactor.is_running:
            self.callback()


class NodeReactor:
    """A node's share of the common clock. Its events end with the node."""

    def __init__(self, clock):
        self.is_running = True
        self.now = clock.now
        self._clock = clock

    def after(self, seconds, callback):
        return self._clock.after(max(0, seconds), _Event(self, callback))

    def at_end_of_round(self, callback):
        self._clock.at_end_of_round(_Event(self, callback))


class Kernel(FakeSpawner):
    """Has processes that are slow to start or to stop, and kills them when their lease ends."""

    zygote_pid = 0

    def __init__(self, node, world, listener):
        super().__init__(SimpleNamespace(after=self._after_a_while), listener)
        self._node = node
        self._world = world

    def _after_a_while(self, seconds, callback):
        self._node.reactor.after(self._world.luck.choice([seconds, seconds, 0.3, 4]), callback)

    def alive(self):
        """Leaves out the processes that are dead, although the node has not reaped them yet."""
        return [process for process in self.processes.values() if not process.has_lost_lease]

    def spawn(self, spec, address, owner, *, singleton=False, **options):
        process, mailbox = super().spawn(spec, address, owner)
        process.os_pid = 1_000 + process.serial
        process.guard = self.listener.guard(address) if singleton else None
        if spec.schedule:
            seconds = self._world.luck.choice([5, 5, 40])
            self._node.reactor.after(seconds, partial(self._world.end_run, self._node, process))
        return process, mailbox

    def stop(self, process, shutdown):
        if shutdown == "brutal_kill":
            process.defers_stop = False
            self._kill(process)
        super().stop(process, shutdown)

    def switch_closed(self):
        for process in self.processes.values():
            if process.has_lost_lease:
                self._kill(process)

    def _kill(self, process):
        self._node.reactor.after(LATENCY / 2, partial(self.exit, process, KILLED))

    def _initialize(self, process):
        if not process.has_lost_lease:
            super()._initialize(process)

    def exit(self, process, reason):
        if process.has_lost_lease:
            process.exit_counts = False
            reason = LEASE_LOST
        super().exit(process, reason)


class Switch:
    def __init__(self, node):
        self.is_armed = False
        self._node = node

    def close(self):
        if self.is_armed:
            self.is_armed = False
            self._node.kernel.switch_closed()


class Routes:
    def __init__(self, node, world):
        self.peer_boards = {}
        self.found = {}
        self._node = node
        self._world = world

    @property
    def connected(self):
        return {name for name, other in self._world.nodes.items() if self._node.reaches(other)}

    def update(self, specs, **options):
        pass

    def discover(self, found):
        self.found = found


class Mailroom(FakeMailroom):
    """Also passes the events of the tree on to the node."""

    def __init__(self, node, world):
        super().__init__(node.reactor)
        self.report = lambda report: world.log(node.name, report)
        self.root_exited = node.root_exited
        self.stop_and_respond = node.stop
        self.singletons = Routes(node, world)
        self._spawned = partial(world.checks.spawned, node)

    def process_spawned(self, process, mailbox):
        self._spawned(process)
        super().process_spawned(process, mailbox)


class Node:
    """One life of a node, from its start to its exit. Its wall clock is `skew` seconds ahead."""

    def __init__(self, world, name, *, tree, release, skew):
        self.name = name
        self.cut_until = 0.0
        self.has_firewall = False
        self.is_stopping = False
        self.reactor = NodeReactor(world.clock)
        self.session = Session(self, world)
        self.mailroom = Mailroom(self, world)
        self._world = world
        cluster = ClusterConfig(lease=LEASE, discover=world.discovers)
        self.address = f"{name}:{next(world.ports) if world.discovers else 1}"
        config = NodeConfig(
            name,
            run_dir="",
            root=tree,
            authkey=b"",
            cluster=cluster,
            listen=self.address,
            peers={} if world.discovers else {peer: f"{peer}:1" for peer in NAMES},
            insecure=True,
        )
        parts = Parts(
            config,
            self.reactor,
            self.mailroom,
            creation="c",
            new_spawner=partial(Kernel, self, world),
            new_mailroom=lambda *_: self.mailroom,
            new_releases=lambda config, *others: FakeReleaseManager(config, code(release), *others),
            new_session=self.session.connect,
            new_switch=lambda: Switch(self),
            new_reporter=world.new_reporter,
            wall_clock=lambda: world.wall_clock() + skew,
        )
        self.kernel, self.releases, self.ask = parts.spawner, parts.releases, parts.handler.ask
        self._manager, self._supervisors = parts.cluster, parts.supervisors

    def start(self):
        self._manager.start()
        self._root = self._supervisors.start(self._supervisors.tree)

    @property
    def is_up(self):
        return self.reactor.is_running

    @property
    def is_cut(self):
        return self.reactor.now() < self.cut_until

    def reaches(self, other):
        return other is self or (other.is_up and not (self.has_firewall or other.has_firewall))

    def get(self, request):
        """Returns the answer to a request that the node answers at once."""
        answers = []
        self.ask(request, answers.append)
        (answer,) = answers
        return answer

    def start_key(self, address, key):
        """Does what a message to a key does. The supervisors must refuse the keys of others."""
        self._supervisors.start_key(address, key, ignore)

    def stop(self, respond):
        if not self.is_stopping:
            self.is_stopping = True
            self._supervisors.stop(self._root)

    def root_exited(self, root, reason, error):
        self._world.log(self.name, f"exits: {reason} {error}")
        self._world.checks.root_exited(self, error)
        self._manager.close()
        self.power_off()

    def power_off(self):
        self.reactor.is_running = False
        self.kernel.processes.clear()
