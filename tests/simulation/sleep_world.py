"""The world of an election that sleeps whenever it is void or certified.

Copies, `SleepScheduler`, `DormantElections` and `Directory` are real. In addition to the
guarantees in `history`:

S1  While the record says that the log sleeps, it ends with that entry.
S2  It falls asleep only when most journals have all of it.
S3  Reads, refusals and repeated commands change neither record nor log.
S4  When the faults end, it sleeps on the right nodes, and each of them has all of it.
S5  An empty copy votes only when it has all that was committed before it began.
S6  After a power failure it needs no person, whoever wants to wake it.
S7  It falls asleep at most once in an epoch, so no repeated request undoes a wake.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, cast

from ballot import waking
from ballot.actors.sleep_scheduler import SleepScheduler
from ballot.cluster.dormant_elections import DormantElections
from ballot.requests import IsInJournal, MaySleep, Outcome
from otp.copies.copy_requests import Changes, ClusterNodes
from otp.copies.directory import Directory
from otp.copies.records import check_change
from otp.replication.events import RecordRead
from otp.replication.messages import EntryId, Record, holders, majority
from otp.replication.takeover import woken
from tests.simulation.course import SHORT, Course
from tests.simulation.distance import NEAR, Distance
from tests.simulation.history import Violation
from tests.simulation.memory import MemoryStore
from tests.simulation.world import CALM, KEY, NODES, SCAN_SECONDS, Attempt, Host, World

IDLE_SECONDS = 0.05
READER_SECONDS = (0.05, 0.3, 2.0)
JOURNAL_SECONDS = 0.15
STORE = "the record store"


class SleepHost(Host):
    """The process of a copy, with what `Copy` adds for sleep."""

    world: SleepWorld

    def __init__(self, world: SleepWorld, node: str, store: MemoryStore, number: int) -> None:
        super().__init__(world, node, store, number)
        world.marks.pop(store, None)
        self.bedtime = SleepScheduler(cast(Any, self), self.copy, 0.0, IDLE_SECONDS)
        self.stays_until = world.now + world.rng.choice(READER_SECONDS) * world.pace

    def clock_ms(self) -> int:
        return int(self.world.now * 1000)

    def drain(self) -> None:
        super().drain()
        if self.frozen or not self.alive:
            return
        self.bedtime.plan()
        if self.copy.asleep is None or self.copy.busy:
            return
        if self.world.now < self.stays_until:
            self.world.at(self.stays_until, partial(self.arrive, None))
        else:
            self.world.log(f"{self.name} ends")
            self.world.marks[self.store] = self.store.state().last
            self.world.died(self, restarts=False)

    def later(self, seconds: float, action: Callable[[], None]) -> None:
        """Runs a callback in this process."""

        def run() -> None:
            if self.alive and self.frozen:
                self.later(0.1, action)
            elif self.alive:
                self.world.run_in(self, action)
                self.arrive(None)

        self.world.after(seconds, run)

    def ask(self, node: str, answer: Callable[[], Any], then: Callable[[Any, Any], None]) -> None:
        """Asks a node, or the `STORE`. The answer is computed some time before it arrives."""
        rng, network = self.world.rng, self.world.network
        if node == STORE:
            off = not self.world.reaches_store(self.node)
            there, back = network.ask_store(self.node, "read")
        else:
            off = node != self.node and self.world.is_cut(self.node, node)
            there = back = network.one_way(self.node, node)

        def answered() -> None:
            self.later(back + rng.uniform(0.001, 0.02), partial(then, answer(), None))

        if off or rng.random() < self.world.conditions.loss:
            self.later(0.1, partial(then, None, TimeoutError()))
        else:
            self.world.after(there + rng.uniform(0.001, 0.02), answered)

    def confirm_sleep(self) -> None:
        def read(record: Record | None, error: Exception | None) -> None:
            self.copy.sleep_confirmed(record)

        self.ask(STORE, lambda: self.world.record, read)

    def may_wake(self, record: Record, then: Callable[[bool], None]) -> None:
        waking.may_wake(cast(Any, self), KEY, record, then)

    # --- for `SleepScheduler` and `waking` --------------------------------------------------------

    def send_after(self, seconds: float, message: object) -> None:
        self.later(seconds, self.bedtime.attempt)

    def send_request(
        self, to: str, request: object, then: Callable[[Any, Any], None], timeout: float = 0
    ) -> None:
        world, node = self.world, to.partition("@")[2]
        if isinstance(request, MaySleep):
            self.ask(self.node, world.managers[self.node].may_sleep, then)
        elif isinstance(request, waking.HasCopy):
            self.ask(node, partial(world.has_copy, node), then)
        elif isinstance(request, IsInJournal):
            self.ask(node, lambda: world.saved_to(node) == request.last, then)
        else:
            self.ask(STORE, lambda: world.record, then)


class SleepManager:
    """The manager of a node, as far as it cares for sleepers."""

    def __init__(self, world: SleepWorld, node: str) -> None:
        self.world, self.node = world, node
        self.directory = Directory(node, place=world.place, copies=5, quiet=0.0)
        self.sleepers = DormantElections(node, self.directory, 0.0)

    def may_sleep(self) -> tuple[str, ...] | None:
        return self.sleepers.may_sleep(KEY, self.world.now)

    def learn(self) -> None:
        world, directory = self.world, self.directory
        ring, is_new = world.views[self.node], directory.records.get(KEY) != world.record
        nodes = ClusterNodes(ring.version, dict.fromkeys(ring.nodes, ""))
        directory.update(Changes(0, [(KEY, world.record)], nodes), world.now)
        for other in NODES:
            tell = directory.node_lost if world.is_cut(self.node, other) else directory.node_up
            tell(other, world.now)
        if is_new:
            self.sleepers.learn(KEY, world.record)
            if self.node in world.hosts:
                world.hosts[self.node].arrive(RecordRead(world.record))

    def care(self) -> None:
        world, record = self.world, self.world.record
        if record.asleep and self.node in record.members and self.node not in world.hosts:
            store = world.stores.get(self.node)
            self.sleepers.ended(KEY)
            rests = store is not None and world.marks.get(store) == record.asleep
            (self.sleepers.rests if rests else self.sleepers.doubt)(KEY)
        for _, care in self.sleepers.due(world.now):
            world.count(f"manager: {care}")
            if care == "wake":
                waking.may_wake(cast(Any, self), KEY, self.sleepers.records[KEY], self.counted)
            elif world.checks:
                world.start_missing(self.node)

    def send_request(
        self, to: str, request: object, then: Callable[[Any, Any], None], timeout: float
    ) -> None:
        node = to.partition("@")[2]
        if self.world.is_cut(self.node, node):
            then(None, TimeoutError())
        elif isinstance(request, IsInJournal):
            then(self.world.saved_to(node) == request.last, None)
        else:
            then(self.world.has_copy(node), None)

    def counted(self, enough: bool) -> None:
        if enough:
            check_change(KEY, self.world.record, woken(self.world.record))
            self.world.record = woken(self.world.record)
        else:
            self.sleepers.not_woken(KEY)


class SleepWorld(World):
    """All nodes, each with a manager and a journal."""

    host_class = SleepHost
    calm_seconds = 30.0

    def __init__(
        self, seed: int, *, distance: Distance = NEAR, course: Course = SHORT, tracing: bool = False
    ) -> None:
        self.marks: dict[MemoryStore, EntryId] = {}
        self.needs: dict[MemoryStore, int] = {}  # the entries that were committed before a copy
        self.running: Host | None = None
        self.slept_in = 0  # the epoch of the last sleep
        self.summary = ""  # that of the last sleep, which a wake keeps
        self.checks = True  # False: the managers are busy with other sleepers
        super().__init__(seed, distance=distance, course=course, tracing=tracing)
        self.managers = {node: SleepManager(self, node) for node in NODES}
        self.after(JOURNAL_SECONDS, self.save_journals)

    def new_store(self, node: str) -> MemoryStore:
        self.needs[store := MemoryStore()] = len(self.history)
        return store

    def has_copy(self, node: str) -> bool:
        """Answers `HasCopy`."""
        if node in self.stores and self.stores[node].state().voter:
            return True
        self.count("asked for an empty copy")
        if node in holders(self.record):
            self.after(0.01, partial(self.start_missing, node))
        return False

    def saved_to(self, node: str) -> EntryId | None:
        """Returns the last entry in the journal of a node."""
        return self.journals[node][-1].id if self.journals.get(node) else None

    def save_journals(self) -> None:
        self.paced(JOURNAL_SECONDS, self.save_journals)
        for node, store in self.stores.items():
            commit = store.state().commit
            in_time = self.conditions is CALM or self.rng.random() < 0.7
            if in_time and commit > len(self.journals.get(node, ())):
                self.journals[node] = store.entries[:commit]

    def scan(self) -> None:
        for node, manager in self.managers.items():
            if self.reaches_store(node):
                manager.learn()
                manager.care()
        if self.record.asleep is None:
            super().scan()
            return
        self.after(SCAN_SECONDS, self.scan)
        for node in sorted({*self.stores} - holders(self.record)):
            self.start_missing(node)

    def has_converged(self) -> bool:
        """The copies of a log that sleeps need no process, and no commit position."""
        end = self.record.asleep
        if end is None:
            return super().has_converged()
        full = self.full_copies(self.record.members)
        at_the_end = [node for node in full if self.stores[node].state().last == end]
        return len(at_the_end) == len(self.record.members)

    def run_in(self, host: Host, action: Callable[[], None]) -> None:
        self.running = host
        super().run_in(host, action)
        state = host.store.state()
        if state.voter and state.last.position < self.needs[host.store]:
            raise Violation(f"{host.name} votes with {state.last.position} entries")
        end = self.record.asleep
        if end is not None and self.history.hashes[end.position - 1 :] != [end.hash]:
            raise Violation(
                f"the log sleeps at {end.position}, but has {len(self.history)} entries"
            )

    def count_change(self, record: Record) -> None:
        super().count_change(record)
        if record.asleep is not None:
            self.count("asleep")
            if record.epoch == self.slept_in:
                raise Violation(f"a wake in epoch {record.epoch} was undone")
            if record.summary == self.summary:
                raise Violation(f"a repeated swap could undo a wake in epoch {record.epoch}")
            self.slept_in = record.epoch
            self.summary = record.summary
            saved = sum(self.saved_to(node) == record.asleep for node in record.members)
            if saved < majority(len(record.members)):
                raise Violation(f"the log sleeps, but only {saved} journals have it")
            if any(
                self.stores.get(n, MemoryStore()).state().last != record.asleep
                for n in record.members
            ):
                self.count("asleep without a copy")
        elif self.record.asleep is not None:
            self.count(
                "woken by a command" if record.epoch > self.record.epoch else "woken by a copy"
            )

    def call(self, node: str, attempt: Attempt) -> None:
        """A manager starts the copy of a sleeper, by a record that may be old."""
        manager = self.managers[node]
        record = manager.sleepers.records.get(KEY)
        if (
            record is not None
            and (node := manager.sleepers.way_to(record) or node) not in self.hosts
        ):
            record = self.managers[node].sleepers.records.get(KEY)
            if record is not None and node in record.members:
                self.start(node)
                state = self.stores[node].state()
                if state.voter and state.last == record.asleep:
                    self.hosts[node].arrive(RecordRead(record))
        super().call(node, attempt)

    def replied(self, attempt: Attempt, answer: Any) -> None:
        copy = self.running.copy if self.running is not None else None
        if copy is None or copy.asleep is None:
            super().replied(attempt, answer)
            return
        self.count(f"sleeper: {type(answer[0] if isinstance(answer, list) else answer).__name__}")
        if copy._confirmed or not isinstance(answer, Outcome):
            super().replied(attempt, answer)
        elif answer.status not in self.history.figures:
            raise Violation(f"{answer} was never true")
        else:  # without the record store, a read may be late
            self.count("read without the record store")
            self.waiting.pop(attempt.id, None)
