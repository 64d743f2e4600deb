"""Runs one seed with a shard as the user of the log. The faults are those of `runs`."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

from otp.core.protocol.frames import Failure
from otp.durable import call_queue, runner, shard_copy
from otp.durable.classes import later
from otp.durable.state import commands, outbox, receipts, table
from otp.replication.events import HandOverTo
from tests.simulation import accounts
from tests.simulation.course import Course
from tests.simulation.distance import Distance
from tests.simulation.faults import kill, links_around, new_members
from tests.simulation.history import Violation
from tests.simulation.runs import (
    CUT_OFF_SHARE,
    FAULTS_SECONDS,
    LIFE_SECONDS,
    LOST_QUORUM_SHARE,
    Change,
    Result,
    calm,
    changed,
    cut_off,
    lose_quorum,
    must_not_serve,
    old_folder,
    result_of,
    run_with_faults,
)
from tests.simulation.shard_world import KEYS, ShardWorld
from tests.simulation.world import CALM, NODES, Shape

REQUESTS, CALLS_DURING_MOVE = 40, 8
METHODS = {"deposit": 4, "transfer": 6, "read": 5, "remind": 3, "forget": 1, "close": 1}
"""The weight of each method."""
TIMER_SECONDS = (0.0, 0.05, 0.5, 3.0, LIFE_SECONDS / 2)
SLOW_SECONDS = (0.06, 0.5, 2.0, 4.5)
"""The times of slow methods: from just above a turn to just below `call_timeout`."""
LIMITS = (
    (table, "LOG_FACTOR", (1.2, 1.2, 3)),
    (table, "SWEEP_BYTES", (200, 1000, table.SWEEP_BYTES)),
    (commands, "TRIM_ENTRIES_MAX", (2, commands.TRIM_ENTRIES_MAX)),
    (commands, "UNANSWERED_MAX", (2, commands.UNANSWERED_MAX)),
    (commands, "TURN_BYTES", (100, commands.TURN_BYTES)),
    (shard_copy, "FOLD_BYTES", (1, 1000, shard_copy.FOLD_BYTES)),
    (shard_copy, "BEHIND_ENTRIES", (2, shard_copy.BEHIND_ENTRIES)),
    (call_queue, "BATCH_CALLS_MAX", (2, call_queue.BATCH_CALLS_MAX)),
    (outbox, "DUE_MAX", (1, outbox.DUE_MAX)),
    (receipts, "UNMERGED_MAX", (1, 3, receipts.UNMERGED_MAX)),
    (receipts, "STREAM_CALLS_MAX", (4, receipts.STREAM_CALLS_MAX)),
)
"""Each seed draws these limits, so that a short run reaches them."""
LOG_BYTES_MIN = 1500
SINGLE_LIMITS = (
    (table, "LOG_BYTES_MIN", (LOG_BYTES_MIN, 4 * LOG_BYTES_MIN, table.LOG_BYTES_MIN)),
    (table, "EARLY_ENTRIES_MIN", (1, 3, 10)),
    (table, "EARLY_BYTES_PER_ENTRY", (200, table.EARLY_BYTES_PER_ENTRY)),
    (table, "EARLY_SWEEP_BYTES", (1, 300, table.EARLY_SWEEP_BYTES)),
)
"""A single copy also draws these, so that its early sweeps either finish or become urgent."""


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
    """Runs one seed. It draws copies, distance and course, unless it is told."""
    with changed(*changes):
        shape = Shape.drawn(seed, copies, trims is not False)
        distance = Distance.drawn(seed, far)
        course = Course.drawn(seed, lasting)
        world = ShardWorld(seed, shape, distance=distance, course=course, tracing=tracing)
        limits = [Change(module, name, world.rng.choice(values)) for module, name, values in LIMITS]
        if shape.trims and shape.copies == 1 and not shape.resizes:
            for module, name, values in SINGLE_LIMITS:
                limits.append(Change(module, name, world.rng.choice(values)))
        elif shape.trims:
            limits.append(Change(table, "LOG_BYTES_MIN", LOG_BYTES_MIN))
        with changed(*limits, *surroundings(world)):
            return result_of(seed, world, partial(live, world))


def surroundings(world: ShardWorld) -> tuple[Change, ...]:
    """Gives methods the clock of the world. Random ids and tracebacks would differ between runs."""
    ids = SimpleNamespace(
        token_hex=lambda size: f"later {next(world.moments)}",
        token_urlsafe=lambda size: f"{next(world.moments):016}",
    )
    failures = SimpleNamespace(to_failure=lambda error, **_: Failure("refused", repr(error)))
    return (
        Change(accounts, "world", world),
        Change(later, "time", world),
        Change(runner, "secrets", ids),
        Change(runner, "codec", failures),
    )


def live(world: ShardWorld) -> None:
    """Faults. Then the quorum is lost, or some nodes stay cut off, or all is well for 21 days."""
    end = world.rng.random()
    run_with_faults(world, add_callers, deposit)
    # While a log resizes, nobody knows how many copies may be lost. Silence is an end of its own.
    if world.shape.resizes or world.course.silent:
        rest(world)
    elif end < LOST_QUORUM_SHARE and lose_quorum(world):
        must_not_serve(world)
    elif end > 1 - CUT_OFF_SHARE:
        rest(world, apart=cut_off(world))
    else:
        rest(world)
        old_folder(world)
        bear_slow_methods(world)
        world.skip(LIFE_SECONDS)
        kill(world, world.writer, "killed after 21 days")
        rest(world)
        world.skip(2 * table.SESSION_SECONDS)
        rest(world)
        world.repeat_transfers()
        rest(world)


def add_callers(world: ShardWorld) -> None:
    """Callers come alone and in bursts, and fronts crash. Some calls meet a move of the log."""
    rng, at = world.rng, 0.0
    slow_share = rng.choice((0.0, 0.0, 0.1))
    move_share = rng.choice((0.0, 0.05, 0.2))
    for _ in range(REQUESTS):
        at = at if rng.random() < 0.4 else rng.uniform(0.0, FAULTS_SECONDS)
        world.paced(at, partial(call, world, slow_share))
        if rng.random() < move_share:
            world.paced(at + rng.expovariate(0.2 / world.conditions.delay), partial(move, world))
    for _ in range(rng.choice((0, 3, 10))):
        world.paced(rng.uniform(0.0, FAULTS_SECONDS), partial(crash_front, world))
    world.paced(rng.uniform(0.0, FAULTS_SECONDS), world.retry_failed)
    world.paced(rng.uniform(0.5, FAULTS_SECONDS - 1.0), partial(isolate_writer, world))


def call(world: ShardWorld, slow_share: float) -> None:
    if world.is_silent:
        return
    rng = world.rng
    key, other = rng.sample(KEYS, 2)
    method = rng.choices([*METHODS], [*METHODS.values()])[0]
    seconds = rng.choice(SLOW_SECONDS) if rng.random() < slow_share else 0.0
    retry = rng.random() < 0.6
    name = rng.choice((None, "alarm"))
    arguments = {
        "deposit": {"amount": rng.randint(1, 9), "seconds": seconds},
        "transfer": {"amount": rng.randint(1, 5), "to": other, "retry": retry},
        "remind": {"after": rng.choice(TIMER_SECONDS), "retry": retry, "name": name},
        "forget": {"name": "alarm"},
    }
    world.request(object(), key, method, has_id=rng.random() < 0.4, **arguments.get(method, {}))


def deposit(world: ShardWorld, node: str) -> None:
    key = world.rng.choice(KEYS)
    world.request(object(), key, "deposit", has_id=True, node=node, amount=1, seconds=0.0)


def move(world: ShardWorld) -> None:
    if world.conditions is CALM or (writer := world.writer) is None:
        return
    if world.rng.random() < 0.3:
        new_members(world)
        for _ in range(CALLS_DURING_MOVE):
            world.paced(world.rng.uniform(0.0, 0.1), partial(call, world, 0.0))
    else:
        world.count("hand-over")
        writer.arrive(HandOverTo(world.rng.choice(world.record.members)))


def isolate_writer(world: ShardWorld) -> None:
    """The others replace a writer that has not noticed it when a caller on its node reads."""
    if (writer := world.writer) is None:
        return
    links = links_around([writer.node])
    world.count("writer isolated")
    world.log(f"{writer.name} is isolated")
    world.cut(links)
    world.probe(object())

    def read_and_heal() -> None:
        world.request(object(), KEYS[0], "read", has_id=False, node=writer.node)
        world.paced(0.1, partial(world.blocked.difference_update, links))

    world.paced(0.8, read_and_heal)


def crash_front(world: ShardWorld) -> None:
    if world.conditions is not CALM:
        busy = [node for node in NODES if not world.fronts[node].is_idle]
        node = world.rng.choice(busy or NODES)
        world.count("front crash")
        world.log(f"the front of {node} is killed")
        world.fronts[node].crash()


def rest(world: ShardWorld, apart: tuple[str, ...] = ()) -> None:
    """All calls end, no copy asks for ticks, and each has the rows of the whole log."""
    calm(world, apart)
    for node in world.record.members:
        if node not in apart:
            host = world.hosts[node]
            first = host.state().first.position
            world.history.check_at_rest(
                host.copy.table, first, host.time(), host.name, writes=host.copy.role == "writer"
            )


def bear_slow_methods(world: ShardWorld) -> None:
    """A slow method alone causes no take-over."""
    rng, epoch = world.rng, world.record.epoch
    for key in KEYS * 2:
        seconds = rng.choice(SLOW_SECONDS)
        world.request(object(), key, "deposit", has_id=True, amount=1, seconds=seconds)
        world.request(object(), key, "read", has_id=False)
    rest(world)
    if world.record.epoch != epoch:
        raise Violation(f"slow methods have ended epoch {epoch}")
