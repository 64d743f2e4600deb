"""Faults that are drawn from a seed, one after the other. Several can last at the same time."""

from __future__ import annotations

import asyncio
import random
import signal
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import msgspec

import otp
from ballot.client import RETRYABLE
from ballot.requests import GROUP, slug
from otp.copies.records import CoordinationError
from otp.replication.messages import Record
from tests.chaos import gateway
from tests.chaos.machines import Machine, cut, heal
from tests.chaos.testbed import SLEEPY, Testbed, data_centre, pause, socket_dir

PAUSE_SECONDS = 2.0, 5.0
"""From the start of one fault to that of the next."""
FREEZE_SECONDS = 5.0, 30.0
PARTITION_SECONDS = 2.0, 20.0
FIREWALL_SECONDS = 30.0
"""By then, the machines must have given up the connections that a firewall has forgotten."""
OFF_SECONDS = 0.5, 10.0
"""How long a machine is without power."""
LOST_MAX = 2
"""Copies of one election that may be without memory at the same time."""
SAFE_SECONDS_MAX = 20.0
"""A fault that would exceed this waits so long for refills, and is omitted then."""
RESTART_SECONDS = 10.0
"""After this time, a damaged copy has a new process, which remembers nothing of its log."""
SIGNAL_SECONDS_MAX = 5.0
"""A node that does not carry out a signal within this time has another fault."""
MAILROOM = "mailroom"

Machines = tuple[Machine, ...]


class Fault(msgspec.Struct):
    """One fault, with the machines that it hits and the times when it began and ended."""

    kind: str
    target: str
    machines: frozenset[str]
    began: float
    ended: float = float("inf")

    def __str__(self) -> str:
        return f"{self.kind} {self.target}"


class Faults:
    """Injects faults into a testbed."""

    def __init__(self, testbed: Testbed, seed: int) -> None:
        self.happened: list[Fault] = []
        self.omitted = Counter[str]()
        """How many faults of each kind were not possible, because of others."""
        self._testbed = testbed
        self._seed = seed
        self._over = asyncio.Event()
        self._hit: set[Machine] = set()  # the machines that have a fault now
        self._memory = asyncio.Lock()  # for faults that lose memory: they check the copies first
        self._damaged: dict[tuple[str, str], float] = {}  # (key, node) -> time of the damage

    async def run(self, seconds: float) -> None:
        """Injects faults for this time, and returns when all have ended."""
        end = time.monotonic() + seconds
        draw, kinds = random.Random(self._seed), list[str]()
        async with asyncio.TaskGroup() as faults:
            faults.create_task(self._restart_gateway())
            faults.create_task(self._restart_firewalls())
            while (left := end - time.monotonic()) > 0:
                await self._wait(min(left, draw.uniform(*PAUSE_SECONDS)))
                if not kinds:  # each kind once, in another order each time
                    kinds = draw.sample(sorted(KINDS), len(KINDS))
                faults.create_task(self._inject(kinds.pop(), random.Random(draw.random())))
            self._over.set()

    async def _inject(self, kind: str, draw: random.Random) -> None:
        # Another fault is in the way, the copy has moved, or (IndexError) all machines are broken.
        try:
            await KINDS[kind](self, draw)
        except (CoordinationError, FileNotFoundError, IndexError, TimeoutError, *RETRYABLE):
            self.omitted[kind] += 1

    async def _wait(self, seconds: float) -> None:
        """Waits for this time, or until all faults have to end."""
        await pause(self._over, seconds)

    async def _goes_on_after(self, seconds: float) -> bool:
        await self._wait(seconds)
        return not self._over.is_set()

    @asynccontextmanager
    async def _fault(
        self, kind: str, target: object, *machines: Machine, alone: bool = False
    ) -> AsyncIterator[None]:
        """Records a fault. If it is `alone`, its machines get no other one meanwhile."""
        names = frozenset(machine.name for machine in machines)
        fault = Fault(kind, str(target), names, time.monotonic())
        self.happened.append(fault)
        hit = {*machines} if alone else set()
        self._hit |= hit
        try:
            yield
        finally:
            self._hit -= hit
            fault.ended = time.monotonic()

    # --- targets -------------------------------------------------------------------------------

    def _node(self, draw: random.Random) -> Machine:
        """A node without a fault."""
        return draw.choice([n for n in self._testbed.nodes.values() if self._is_free(n)])

    def _is_free(self, machine: Machine) -> bool:
        return machine.on and machine not in self._hit

    async def _copy(self, draw: random.Random) -> tuple[str, Machine]:
        """A copy that never sleeps, on a node without a fault: its election and node."""
        records = (await self._testbed.changes()).records
        copies = [
            (key, node)
            for key, record in records
            if not key.startswith(SLEEPY)
            for name in record.members
            if self._is_free(node := self._testbed.nodes[name])
        ]
        return draw.choice(copies)

    async def _signal(self, node: Machine, path: str, number: int) -> None:
        async with asyncio.timeout(SIGNAL_SECONDS_MAX):
            await asyncio.to_thread(otp.Node(socket_dir(node.name)).kill, path, signal=number)

    # --- processes -----------------------------------------------------------------------------

    async def _kill_copy(self, draw: random.Random) -> None:
        key, node = await self._copy(draw)
        async with self._fault("kill copy", f"{key} on {node}", node):
            await self._signal(node, f"{GROUP}/{slug(key)}/copy", signal.SIGKILL)

    async def _kill_mailroom(self, draw: random.Random) -> None:
        node = self._node(draw)
        async with self._fault("kill mailroom", node, node):
            await self._signal(node, MAILROOM, signal.SIGKILL)

    async def _kill_node(self, draw: random.Random) -> None:
        node = self._node(draw)
        async with self._fault("kill node", node, node):
            await _signal_machine(node, signal.SIGKILL, all=False)

    async def _freeze(self, draw: random.Random) -> None:
        """Stops a copy, a mailroom, a node without its processes, or the whole machine."""
        key, node = await self._copy(draw)
        copy = f"{GROUP}/{slug(key)}/copy"
        targets: dict[str, Callable[[int], Awaitable[None]]] = {
            f"{key} on {node}": partial(self._signal, node, copy),
            f"{MAILROOM} of {node}": partial(self._signal, node, MAILROOM),
            f"only node {node}": partial(_signal_machine, node, all=False),
            f"machine {node}": partial(_signal_machine, node),
        }
        target = draw.choice([*targets])
        async with self._fault("freeze", target, node, alone=True):
            await targets[target](signal.SIGSTOP)
            await self._wait(draw.uniform(*FREEZE_SECONDS))
            await targets[target](signal.SIGCONT)

    async def _kill_etcd_leader(self, draw: random.Random) -> None:
        leader = await asyncio.to_thread(self._testbed.etcd_leader)
        async with self._fault("kill etcd leader", leader, leader):
            await _signal_machine(leader, signal.SIGKILL)

    # --- networks ------------------------------------------------------------------------------

    async def _cut_network(self, draw: random.Random) -> None:
        """Separates a node or a data centre from all others, also in one direction only."""
        machines = [*self._testbed.etcd, *self._testbed.nodes.values()]
        one = self._node(draw)
        inside = draw.choice([[one], [m for m in machines if _together(m, one)]])
        sides = [inside, [machine for machine in machines if machine not in inside]]
        way = draw.choice(["from and to", "from", "to"])
        if way == "to":
            sides.reverse()
        name = one if len(inside) == 1 else data_centre(one)
        async with self._fault("partition", f"{way} {name}", *inside):
            cut_off = partial(cut, *sides, one_way=way != "from and to")
            partition = await asyncio.to_thread(cut_off)
            await self._wait(draw.uniform(*PARTITION_SECONDS))
            await asyncio.to_thread(heal, partition)

    async def _restart_gateway(self) -> None:
        draw = random.Random(self._seed)
        while await self._goes_on_after(draw.uniform(*gateway.RESTART_SECONDS)):
            async with self._fault("restart gateway", "between all machines"):
                await asyncio.to_thread(gateway.restart)

    async def _restart_firewalls(self) -> None:
        draw = random.Random(self._seed)
        while await self._goes_on_after(gateway.FIREWALL_EVERY_SECONDS):
            node = draw.choice([node for node in self._testbed.nodes.values() if node.on])
            async with self._fault("restart firewall", f"of {node}", node):
                firewall = await asyncio.to_thread(gateway.forget_for_good, node)
                await self._wait(FIREWALL_SECONDS)
                await asyncio.to_thread(heal, firewall)

    # --- memory --------------------------------------------------------------------------------

    @asynccontextmanager
    async def _without_memory(
        self, draw: random.Random, targets: Callable[[], Sequence[Machines]], key: str = ""
    ) -> AsyncIterator[Machines]:
        """Waits until one of the targets may lose its memory, and yields it. Raises TimeoutError.

        If only the copy of one election gets lost, this is its `key`.
        """
        async with self._memory, asyncio.timeout(SAFE_SECONDS_MAX) as limit:
            while not (safe := await self._may_lose(targets(), key)):
                await self._wait(0.2)
                if self._over.is_set():
                    raise TimeoutError
            limit.reschedule(None)
            yield draw.choice(safe)

    async def _may_lose(self, targets: Sequence[Machines], key: str) -> list[Machines]:
        """Returns the targets without which each election has at least three complete copies."""
        before = dict((await self._testbed.changes()).records)
        await self._reveal_damage(before)
        incomplete = await self._testbed.incomplete()
        records = dict((await self._testbed.changes()).records)
        for damaged, node in self._damaged:
            if node in records[damaged].members:
                incomplete.setdefault(damaged, set()).add(node)

        def may_lose(machines: Machines) -> bool:
            lost = {machine.name for machine in machines}
            return all(
                record == before.get(each)
                and len(incomplete.get(each, set()) | lost & {*record.members}) <= LOST_MAX
                for each, record in records.items()
                if lost & {*record.members} and key in ("", each)
            )

        return [
            target for target in targets if all(map(self._is_free, target)) and may_lose(target)
        ]

    async def _reveal_damage(self, records: dict[str, Record]) -> None:
        """Makes damaged copies read their logs. Each counts as lost until it has answered.

        Under steady load, a follower may read its log only once the writer is lost. If it found the
        damage then, it would be one lost copy too many.
        """
        for (key, node), at in list(self._damaged.items()):
            if node in records[key].members and time.monotonic() - at >= RESTART_SECONDS:
                with suppress(*RETRYABLE):
                    if await self._testbed.clients[node].read_copy(key, node, wake=False):
                        del self._damaged[key, node]

    def _single_nodes(self) -> list[Machines]:
        return [(node,) for node in self._testbed.nodes.values() if self._is_free(node)]

    def _data_centres(self) -> list[Machines]:
        """The machines without a fault in each data centre that has such a node."""
        nodes = [node for node in self._testbed.nodes.values() if self._is_free(node)]
        machines = [*filter(self._is_free, self._testbed.etcd), *nodes]
        centres = sorted({data_centre(node) for node in nodes})
        return [tuple(m for m in machines if data_centre(m) == centre) for centre in centres]

    async def _power_cut(self, draw: random.Random) -> None:
        await self._switch_off("power cut", draw, self._single_nodes)

    async def _lose_data_centre(self, draw: random.Random) -> None:
        await self._switch_off("data centre", draw, self._data_centres)

    async def _switch_off(
        self, kind: str, draw: random.Random, targets: Callable[[], Sequence[Machines]]
    ) -> None:
        async with self._without_memory(draw, targets) as machines:
            self._hit |= {*machines}  # until the end of this fault
            await _in_threads(machine.switch_off for machine in machines)
        names = data_centre(machines[0]) if len(machines) > 1 else machines[0]
        async with self._fault(kind, names, *machines, alone=True):
            await self._wait(draw.uniform(*OFF_SECONDS))
            await _in_threads(machine.switch_on for machine in machines)

    async def _join_or_leave(self, draw: random.Random) -> None:
        """Adds the spare node, or removes another one, which is the spare one then."""
        spare = self._testbed.spare
        if spare is not None:
            self._testbed.spare = None
            async with self._fault("join", spare, self._testbed.nodes[spare]):
                await asyncio.to_thread(self._testbed.nodes[spare].switch_on)
            return
        async with self._without_memory(draw, self._single_nodes) as (node,):
            self._hit.add(node)  # until the end of this fault
            await asyncio.to_thread(node.switch_off)
        async with self._fault("leave", node, node, alone=True):
            while not await self._testbed.remove(node.name):
                await self._wait(1.0)  # for etcd
            self._testbed.spare = node.name

    async def _flip_bit(self, draw: random.Random) -> None:
        """Changes one bit in the file of a copy, whose process then starts again."""
        key, node = await self._copy(draw)
        async with (
            self._without_memory(draw, lambda: [(node,)], key),
            self._fault("flip bit", f"{key} on {node}", node),
        ):
            self._damaged[key, node.name] = time.monotonic()
            with self._testbed.copy_file(key, node.name).open("r+b") as file:
                place = draw.randrange(file.seek(0, 2))
                file.seek(place)
                (byte,) = file.read(1)
                file.seek(place)
                file.write(bytes([byte ^ 1 << draw.randrange(8)]))
            await self._signal(node, f"{GROUP}/{slug(key)}/copy", signal.SIGKILL)


async def _in_threads(actions: Iterable[Callable[[], None]]) -> None:
    """Does these at the same time. The voters go on: switching a machine takes a second."""
    await asyncio.gather(*map(asyncio.to_thread, actions))


async def _signal_machine(machine: Machine, number: int, *, all: bool = True) -> None:
    await asyncio.to_thread(machine.signal, number, all=all)


def _together(machine: Machine, other: Machine) -> bool:
    return data_centre(machine) == data_centre(other)


KINDS: dict[str, Callable[[Faults, random.Random], Awaitable[None]]] = {
    "copy": Faults._kill_copy,
    "mailroom": Faults._kill_mailroom,
    "node": Faults._kill_node,
    "freeze": Faults._freeze,
    "etcd": Faults._kill_etcd_leader,
    "partition": Faults._cut_network,
    "power": Faults._power_cut,
    "data centre": Faults._lose_data_centre,
    "nodes": Faults._join_or_leave,
    "bit": Faults._flip_bit,
}
