"""Runs one seed: first with faults, then without, when the election must serve again."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any, NamedTuple
from unittest.mock import patch

import msgspec

from ballot.cluster.recovery import best_log, record_for_recovery
from ballot.election.messages import CastBallot, CloseElection, CreateElection, OpenElection
from ballot.requests import GetOutcome, GetProjection, NodeLog
from otp.copies.directory import next_step
from otp.copies.records import check_change
from otp.replication import local_copy, progress, transfer, writer
from otp.replication.events import Trim
from otp.replication.messages import START, majority
from tests.ballot import samples
from tests.simulation.course import Course
from tests.simulation.distance import Distance
from tests.simulation.faults import any_host, faults_of, kill, lose
from tests.simulation.history import Violation
from tests.simulation.world import CALM, ELECTION, KEY, NODES, Shape, World

FAULTS_SECONDS = 6.0
VOTERS = 12
LIFE_SECONDS = 21 * 24 * 3600.0  # an election lives so long
LOST_QUORUM_SHARE = 0.1  # part of the seeds that end with more copies lost than can be borne
CUT_OFF_SHARE = 0.15  # part of the seeds that end with nodes which stay cut off
SILENCE_SECONDS = 120.0  # for the copies to become equal; far more than the longest pause
TRIM_SECONDS = (0.02, 0.1, 0.5)  # mean times after which one of the copies trims its log


class Change(NamedTuple):
    """Replaces a part of the product: `module.name` becomes `value`."""

    module: Any
    name: str
    value: Any


class Result(NamedTuple):
    """The result of a run; `problem` is None if all guarantees hold."""

    seed: int
    problem: str | None
    trace: list[str]
    counts: dict[str, int]


def run(
    seed: int,
    changes: tuple[Change, ...] = (),
    *,
    copies: int | str | None = None,
    trims: bool | None = None,
    far: bool | None = None,
    lasting: bool | None = None,
    tracing: bool = False,
) -> Result:
    """Runs one seed. It draws copies, trimming, distance and course, unless it is told."""
    with changed(*changes):
        shape = Shape.drawn(seed, copies, trims)
        distance = Distance.drawn(seed, far)
        course = Course.drawn(seed, lasting)
        world = World(seed, shape, distance=distance, course=course, tracing=tracing)
        return result_of(seed, world, partial(live, world))


def result_of(seed: int, world: World, life: Callable[[], None]) -> Result:
    """Runs a world to its end, or to the first broken guarantee."""
    # Small limits, so that short logs travel in parts and slow followers are left behind.
    limits = (
        Change(local_copy, "CHUNK_ENTRIES_MAX", world.rng.choice((1, 2, 5, 1024))),
        Change(progress, "IN_FLIGHT_MAX", world.rng.choice((1, 4, 512))),
        Change(writer, "UNCOMMITTED_MAX", world.rng.choice((2, 256))),
        *(small_parts() if seed % 2 else ()),
    )
    world.log(str(world.course))
    if world.network.is_far:
        world.log(str(world.network.distance))

    problem = None
    try:
        with changed(*limits):
            life()
    except (Violation, AssertionError, ValueError) as found:
        problem = f"{type(found).__name__}: {found}"
    return Result(seed, problem, world.trace, world.counts)


def small_parts() -> list[Change]:
    """Lets a single ballot count as a large part of the log, as a batch does under load."""
    names = ("FIRST_PART_BYTES", "LARGE_BYTES", "FIRST_RATE", "RATE_MIN")
    return [Change(transfer, name, getattr(transfer, name) // 32) for name in names]


def changed(*changes: Change) -> ExitStack:
    """Applies changes inside a `with` block."""
    stack = ExitStack()
    for module, name, value in changes:
        stack.enter_context(patch.object(module, name, value))
    return stack


def live(world: World) -> None:
    """Faults. Then the quorum is lost, or some nodes stay cut off, or all is well for 21 days."""
    end = world.rng.random()
    run_with_faults(world, add_clients, vote)
    # While a log resizes, nobody knows how many copies may be lost. Silence is an end of its own.
    if world.shape.resizes or world.course.silent:
        calm(world)
    elif end < LOST_QUORUM_SHARE and lose_quorum(world):
        must_not_serve(world)
        if world.shape == ELECTION and recover(world):
            calm(world)
    elif end > 1 - CUT_OFF_SHARE:
        calm(world, apart=cut_off(world))
    else:
        calm(world)
        old_folder(world)
        world.skip(LIFE_SECONDS)
        kill(world, world.writer, "killed after 21 days")
        calm(world)
    world.history.check_order()


# --- clients -----------------------------------------------------------------------------------


def command(kind: Any, number: int, **fields: Any) -> Any:
    """A command; `number` is its id."""
    return kind(command_id=number.to_bytes(16, "big"), key=KEY, actor="officer", **fields)


def ballot(number: int, voter: str) -> CastBallot:
    """A ballot. The second one of a voter is refused."""
    cast = command(CastBallot, number, ballot=samples.cast(voter).ballot)
    assert isinstance(cast, CastBallot)
    return cast


def add_clients(world: World) -> None:
    """The election is created and opened at once; many vote before and after that."""
    rng = world.rng
    if world.shape.trims:
        trim(world, rng.choice(TRIM_SECONDS))

    def submit(delay: float, request: Any) -> None:
        id = request.command_id if isinstance(request, CastBallot) else object()
        id = getattr(request, "command_id", id)
        world.paced(delay, partial(world.submit, id, request))

    submit(0.0, command(CreateElection, 1, definition=samples.definition()))
    submit(rng.uniform(0.0, 1.0), command(OpenElection, 2))
    if rng.random() < 0.3:
        submit(rng.uniform(2.0, FAULTS_SECONDS), command(CloseElection, 3))
    for number in range(VOTERS * 2):
        voter = f"voter{number % VOTERS}"
        submit(rng.uniform(0.0, FAULTS_SECONDS), ballot(10 + number, voter))
    for _ in range(6):
        submit(rng.uniform(0.5, FAULTS_SECONDS), GetOutcome(KEY))
        world.paced(rng.uniform(0.5, FAULTS_SECONDS), partial(read_as_seen, world))


def vote(world: World, node: str) -> None:
    """Somebody who has not voted yet casts a ballot."""
    number = 1_000_000 + next(world.moments)
    cast = ballot(number, f"voter{number}")
    world.submit(cast.command_id, cast, node)


def read_as_seen(world: World) -> None:
    """Reads from any copy. The reader has seen everything that is committed."""
    world.submit(object(), GetProjection(KEY, "summary", len(world.history)))


# --- with faults -------------------------------------------------------------------------------


def run_with_faults(
    world: World, add_clients: Callable[[Any], None], write: Callable[[Any, str], None]
) -> None:
    """Clients make requests while faults happen at random. For `write`, see `faults.Write`."""
    rng = world.rng
    faults = faults_of(world, partial(write, world))
    if world.course.lasting:  # each move begins an epoch, which repairs what the last one left
        world.moves = rng.random() < 0.5
    # Swarm testing: a run that has every fault in equal parts never gets far into any of them.
    weights = [2 ** rng.uniform(-3, 3) for _ in faults]

    def next_fault() -> None:
        if world.conditions is CALM:
            return
        rng.choices(faults, weights)[0](world)
        world.paced(rng.expovariate(1 / world.conditions.fault_every), next_fault)

    world.paced(rng.uniform(0.5, 2.5), next_fault)
    add_clients(world)
    world.run(FAULTS_SECONDS * world.pace)
    if world.course.silent:
        converge_in_silence(world)
    world.moves = True


def trim(world: World, seconds: float) -> None:
    """Again and again, a copy drops entries. Some requests go beyond what is committed."""
    if world.conditions is CALM:
        return
    if (host := any_host(world)) is not None:
        host.arrive(Trim(host.copy.visible - world.rng.choice((-1, 0, 0, 0, 1, 3))))
    world.paced(world.rng.expovariate(1 / seconds), partial(trim, world, seconds))


# --- the calm ----------------------------------------------------------------------------------


def end_faults(world: World) -> None:
    world.conditions = CALM
    world.blocked.clear()
    world.store_down = False
    world.without_store.clear()
    world.network.store_delays.clear()
    world.views = dict.fromkeys(NODES, world.ring)
    for zombie in world.zombies:
        zombie.alive = False
    world.zombies.clear()
    for host in [*world.hosts.values()]:
        host.frozen = False
        host.arrive(None)


def converge_in_silence(world: World) -> None:
    """P7: the faults end, and the copies become equal without the help of a request or a move."""
    end_faults(world)
    world.moves = False
    world.give_up()
    world.count("silence")
    world.log("the faults end, and the clients give up")
    if not world.run(SILENCE_SECONDS, until=world.has_converged):
        raise Violation(f"does not converge in {SILENCE_SECONDS:g} s of silence: {state_of(world)}")
    world.is_silent = False


def calm(world: World, apart: tuple[str, ...] = ()) -> None:
    """P6: with a majority left, the election serves again and its logs become equal.

    The nodes `apart` cannot reach the others, which must serve without them.
    """
    if not apart:
        end_faults(world)
    world.probe(object())
    seconds = world.calm_seconds * world.pace
    if not world.run(seconds, until=lambda: settled(world, apart)):
        raise Violation(f"does not settle in {seconds:g} s: {state_of(world)}")


def old_folder(world: World) -> None:
    """R19: a follower returns without its last entries, while its writer stays the same."""
    if len(world.record.members) == 1:
        return
    node = world.record.members[-1]
    snapshot = {name: copy.copy(value) for name, value in vars(world.stores[node]).items()}
    calm(world)
    kill(world, world.hosts[node], "old folder")
    vars(world.stores[node]).update(snapshot)
    calm(world)


def settled(world: World, apart: tuple[str, ...]) -> bool:
    """Whether all have answers, and the copies are equal, and there are no others."""
    if not world.is_served(apart) or world.record.status != "active" or world.writer is None:
        return False
    if not world.are_equal({*world.record.members} - {*apart}):
        return False
    return bool(apart) or in_place(world)


def in_place(world: World) -> bool:
    """Whether the copies are where the ring wants them, and nothing is left to do."""
    moves = next_step(KEY, world.record, world.ring, world.place) is not None
    unneeded = {*world.stores} != {*world.record.members}
    return not (moves or unneeded or any(host.copy.busy for host in world.hosts.values()))


def cut_off(world: World) -> tuple[str, ...]:
    """Cuts one or two members off from the others, for ever. They still reach the record store."""
    end_faults(world)
    rng, record = world.rng, world.record
    full = world.full_copies(record.members)
    spare = len(full) - majority(len(record.members))
    if record.status != "active" or spare <= 0:
        return ()
    apart = tuple(rng.sample(record.members, rng.randint(1, spare)))
    others = [node for node in NODES if node not in apart]
    both, out = rng.random() < 0.5, rng.random() < 0.5
    links = {(a, b) if out else (b, a) for a in apart for b in others}
    world.count("cut off")
    world.log(f"{apart} are cut off")
    world.cut(links | {(b, a) for a, b in links} if both else links)
    return apart


def lose_quorum(world: World) -> bool:
    """Most copies lose their RAM, with the writer. Returns whether the quorum is lost."""
    record = world.record
    if record.status != "active" or not len(world.history):
        return False
    end_faults(world)
    save_journals(world)
    copies = len(record.members)
    followers = world.rng.choice(range(majority(copies) - 1, copies))
    for node in (record.writer, *world.rng.sample(record.members[1:], followers)):
        if node in world.stores:
            lose(world, node, zombie=False)
    return len(world.full_copies(record.members)) < majority(copies)


def must_not_serve(world: World) -> None:
    """P5: without a majority the election never serves again, and reports why."""
    world.probe("late")
    before = len(world.history)
    if world.run(4.0 * world.pace, until=lambda: "late" not in world.waiting):
        raise Violation("serves although most copies lost their memory")
    if not world.counts.get("lost quorum"):
        raise Violation(f"does not report that its quorum is lost: {state_of(world)}")
    assert len(world.history) == before


def save_journals(world: World) -> None:
    """The journals save what is committed. Sometimes all of them are late."""
    late = world.rng.choice((0, 1, 3))
    for node, store in world.stores.items():
        world.journals[node] = store.entries[: max(0, store.state().commit - late)]


def node_logs(world: World) -> Iterator[NodeLog]:
    """Yields what the nodes have after a disaster."""
    for node, store in world.stores.items():
        s = store.state()
        copy = NodeLog(KEY, node, "copy", s.last, 0, (), 0, s.commit, s.promised, s.voter)
        yield msgspec.structs.replace(copy, incarnation=s.incarnation)
    for node, entries in world.journals.items():
        last = entries[-1].id if entries else START
        yield NodeLog(KEY, node, "journal", last, 0, (), 0, len(entries))


def recover(world: World) -> bool:
    """R16: a person continues with the best log. Returns whether there is one.

    One of the nodes was off. It returns at once, and may have acknowledged ballots that are missing
    in the best log.
    """
    complete = world.full_copies(NODES)
    silent = world.rng.choice(complete or NODES)
    logs = [log for log in node_logs(world) if log.node != silent]
    best = best_log(logs)
    if best is None:
        return False
    if best.last.position < len(world.history):
        world.count("recovered without the last ballots")
        world.outdated = world.stores[silent] if complete else None
        world.begin_history(best)
    record = record_for_recovery(best, logs, world.record, world.ring)
    check_change(KEY, world.record, record)
    world.record = record
    world.count(f"recovered from a {best.source}")
    world.log(f"recovered: {record}")
    return True


def state_of(world: World) -> str:
    copies = {
        node: (s.last.position if s.last != START else 0, s.promised, s.voter, s.commit)
        for node, store in world.stores.items()
        for s in (store.state(),)
    }
    phases = {node: host.copy.machine.phase for node, host in world.hosts.items()}
    return f"{phases}, record {world.record}, {copies}, open {[*world.waiting.values()]}"
