"""The faults that a run draws. Each is a function that strikes now, and schedules its own end."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial

from ballot.cluster.topology import MemberList
from otp.replication.events import ChangeMembers, HandOverTo
from otp.replication.messages import COPY_COUNTS, majority
from tests.simulation.world import CALM, NODES, Host, World

LASTING_SECONDS = (0.5, 2.0, 6.0, 12.0, 35.0)
"""About how long a lasting fault takes: some time beyond each timeout of the protocol."""
STORE_DELAYS = (0.8, 1.5, 3.0, 6.0, 12.0)
"""What a slow record store adds to each request."""

Fault = Callable[[World], None]
Write = Callable[[str], None]
"""Lets a client ask for a new entry: on a node, or with "" on any."""


def faults_of(world: World, write: Write) -> list[Fault]:
    """Returns the faults that a run may have. One that is listed twice is twice as likely."""
    faults = [*FAULTS]
    if world.shape.resizes:
        faults += [resize, resize]
    if world.course.lasting:
        faults += [isolation, store_away, slow_store]
        faults += [partial(late_hand_over, write=write)] * 2
        faults += [partial(orphan_entries, write=write)] * 3
    return faults


def duration(world: World, short_max: float = 1.5) -> float:
    """Draws the seconds of a fault."""
    if world.course.lasting:
        return world.rng.choice(LASTING_SECONDS) * world.rng.uniform(0.7, 1.4)
    return world.rng.uniform(0.1, short_max)


def during_faults(world: World, seconds: float, action: Callable[[], object]) -> None:
    """Like `World.after`, but does nothing once `runs.end_faults` has healed everything."""

    def act() -> None:
        if world.conditions is not CALM:
            action()

    world.after(seconds, act)


def cut_for(world: World, links: set[tuple[str, str]], seconds: float) -> None:
    world.cut(links)
    during_faults(world, seconds, partial(world.blocked.difference_update, links))


def links_around(nodes: Collection[str]) -> set[tuple[str, str]]:
    """Returns the connections between these nodes and all others."""
    return {(a, b) for a in NODES for b in NODES if (a in nodes) != (b in nodes)}


def any_host(world: World) -> Host | None:
    hosts = [host for host in world.hosts.values() if host.alive]
    return world.rng.choice(hosts) if hosts else None


def kill(world: World, host: Host | None, what: str) -> None:
    if host is not None:
        world.count(what)
        world.log(f"{host.name} is killed")
        world.died(host)


def crash(world: World) -> None:
    kill(world, any_host(world), "crash")


def writer_crash(world: World) -> None:
    kill(world, world.writer, "writer crash")


def freeze(world: World) -> None:
    host = world.writer if world.rng.random() < 0.5 else any_host(world)
    if host is None or host.frozen:
        return
    host.frozen = True
    world.count("freeze")
    world.log(f"{host.name} is frozen")

    def wake() -> None:
        if not host.frozen:  # the faults have ended
            return
        host.frozen = False
        world.log(f"{host.name} wakes")
        host.drain()

    world.after(duration(world, 2.0), wake)


def wipe(world: World) -> None:
    """A node loses its RAM. A majority with the whole log always remains.

    Sometimes the machine was only replaced: its old process goes on beside its successor.
    """
    node = world.rng.choice([*world.stores])
    record = world.record
    for members in (record.authoritative, record.members):
        full = world.full_copies(members or ())
        if record.epoch == 1 or (node in full and len(full) <= majority(len(members or ()))):
            return
    zombie = world.rng.random() < 0.4
    if world.shape.resizes or world.shape.copies < 5:
        # An old process still acknowledges, so the next members may have fewer copies than they
        # seem to. Three copies bear that only if it is their only loss, and a single one never.
        if record.members == (node,) or any(host.alive for host in world.zombies):
            return
        whole = {*world.stores, *world.wiped} == {*world.full_copies(NODES)}
        zombie = zombie and whole and not world.shape.resizes
    lose(world, node, zombie=zombie)


def lose(world: World, node: str, *, zombie: bool) -> None:
    host = world.hosts.get(node)
    world.count("wipe")
    world.log(f"{node} loses its memory{', its process goes on' if zombie else ''}")
    del world.stores[node]
    world.wiped.add(node)
    if host is None:
        return
    if zombie:
        world.zombies.append(host)
        del world.hosts[node]
        world.after(world.rng.uniform(0.5, 3.0), lambda: world.died(host))
        world.start(node)
    else:
        world.died(host)


def partition(world: World) -> None:
    """Cuts connections between nodes, each direction separately."""
    rng = world.rng
    share = rng.choice((0.2, 0.5))
    cut = {(a, b) for a in NODES for b in NODES if a != b and rng.random() < share}
    if rng.random() < 0.4:
        alone = rng.choice(NODES)
        cut = {(a, b) for a in NODES for b in NODES if alone in (a, b)}
    world.count("partition")
    world.log(f"cut: {sorted(cut)}")
    world.cut(cut)
    during_faults(world, duration(world), partial(world.blocked.difference_update, cut))


def store_down(world: World) -> None:
    def back() -> None:
        world.store_down = False

    world.store_down = True
    world.count("store down")
    world.log("the record store is down")
    world.after(duration(world), back)


def new_members(world: World) -> None:
    """Somebody asks for other followers, as many as there are."""
    host, rng = world.writer, world.rng
    if host is None:
        return
    spare = [node for node in NODES if node not in world.record.members]
    others = [node for node in world.record.members if node != host.node]
    if not others:
        return
    count = rng.randint(1, min(len(others), len(spare)))
    kept = rng.sample(others, len(others) - count)
    members = (host.node, *kept, *rng.sample(spare, count))
    world.count("new members")
    world.log(f"new members: {members}")
    host.arrive(ChangeMembers(members, world.record.ring_version))


def resize(world: World) -> None:
    """The managers want another number of copies."""
    world.copies = world.rng.choice(COPY_COUNTS)
    world.log(f"the log shall have {world.copies} copies")


def ring_change(world: World) -> None:
    """Nodes join or leave the ring; at least five remain."""
    nodes = tuple(sorted(world.rng.sample(NODES, world.rng.randint(5, len(NODES)))))
    world.count("ring change")
    world.log(f"the ring is {nodes}")
    world.change_ring(MemberList(nodes, world.ring.version + 1))


def hand_over(world: World) -> None:
    host = world.writer
    if host is not None:
        node = world.rng.choice(NODES)
        world.count("hand-over")
        world.log(f"{host.name} shall hand over to {node}")
        host.arrive(HandOverTo(node))


FAULTS: tuple[Fault, ...] = (
    crash,
    writer_crash,
    freeze,
    wipe,
    partition,
    store_down,
    new_members,
    ring_change,
    hand_over,
)

# --- only in runs whose faults last ------------------------------------------------------------


def isolation(world: World) -> None:
    """One member is cut off from all other nodes."""
    node = world.rng.choice(world.record.members)
    world.count("isolation")
    world.log(f"{node} is cut off")
    cut_for(world, links_around([node]), duration(world))


def store_away(world: World) -> None:
    """One node cannot reach the record store."""
    node = world.rng.choice((world.record.writer, *world.record.members))
    world.count("store away")
    world.log(f"{node} has no record store")
    world.without_store.add(node)
    during_faults(world, duration(world), partial(world.without_store.discard, node))


def slow_store(world: World) -> None:
    """The record store becomes slow: for all nodes, for the writer, or for any member."""
    member = world.rng.choice(world.record.members)
    delay_store(world, world.rng.choice((NODES, [world.record.writer], [member])))


def delay_store(world: World, nodes: Collection[str]) -> None:
    delays = world.network.store_delays
    delay = world.rng.choice(STORE_DELAYS)
    seconds = duration(world)
    world.count("slow store")
    world.log(f"the record store needs {delay} s more for {nodes}")
    for node in nodes:
        delays[node] = delay
        during_faults(world, seconds, partial(delays.pop, node, None))


def followers_of(writer: Host | None) -> list[str]:
    if writer is None:
        return []
    return [node for node in writer.world.record.members if node != writer.node]


def late_hand_over(world: World, write: Write) -> None:
    """The record names the successor only after the writer has continued with other work."""
    host, rng = world.writer, world.rng
    followers = followers_of(host)
    if host is None or not followers:
        return
    world.count("late hand-over")
    delay_store(world, [host.node])
    if rng.random() < 0.5:
        new_members(world)  # they get the log while the hand-over waits
    host.arrive(HandOverTo(rng.choice(followers)))
    for _ in range(3):
        during_faults(world, rng.uniform(0.0, 6.0), partial(write, ""))


def orphan_entries(world: World, write: Write) -> None:
    """The writer's last entries reach only a minority. The majority goes on without them."""
    host, rng = world.writer, world.rng
    followers = followers_of(host)
    if host is None or len(followers) < 2:
        return
    minority = [host.node, *rng.sample(followers, len(followers) // 2 - 1)]
    world.count("orphan entries")
    world.log(f"{minority} are cut off with the next entries")
    cut_for(world, links_around(minority), 6.0 + duration(world))

    for number in range(rng.randint(1, 3)):
        during_faults(world, 0.01 + 0.05 * number, partial(write, host.node))
    for _ in range(rng.randint(2, 6)):
        node = rng.choice([node for node in followers if node not in minority])
        during_faults(world, rng.uniform(2.0, 6.0), partial(write, node))
