"""Eight nodes with production code, a network that loses and delays messages, and a record store.

Everything is drawn from one seeded generator and happens at one simulated time: a seed is a run.
Only the processes, the files, the network and the clock are simulated. The log is that of an
election; `shard_world` puts a shard in its place.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable, Collection, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, cast

import msgspec

from ballot.actors.election_copy import ElectionCopy, adopt_from_journal
from ballot.authorization import Officers
from ballot.cluster.topology import MemberList, embedded_members, place
from ballot.election.messages import Command, Recorded, Refused
from ballot.requests import (
    ClientRequest,
    CommandBatch,
    GetOutcome,
    GetProjection,
    NodeLog,
    Outcome,
    Projected,
)
from otp.copies.copy_requests import CasRecord, MoveWriter, ReadRecord, RegisterCopy, ReplaceCopies
from otp.copies.directory import NodeList, next_step
from otp.copies.log_copy import (
    CopiesDiffer,
    CopyDismissed,
    CopyReplaced,
    CopyStopped,
    HostEffect,
)
from otp.copies.record_queue import is_redundant, with_next_incarnation
from otp.copies.records import check_change
from otp.replication.events import (
    ChangeMembers,
    CopyDown,
    GetRecord,
    HandOverTo,
    NodeChanged,
    ReadJournal,
    RecordRead,
    Registered,
    RegisterIncarnation,
    Save,
    Send,
    StartCopies,
    SwapRecord,
    Tick,
    Watch,
    WatchNode,
)
from otp.replication.messages import (
    COPY_COUNTS,
    AnyCopyMessage,
    Append,
    Entry,
    EntryId,
    Record,
    holders,
)
from tests.simulation.coordinators import Coordinators
from tests.simulation.course import LASTING_PACE, SHORT, Course
from tests.simulation.distance import NEAR, Distance, Network
from tests.simulation.history import History, Violation
from tests.simulation.memory import Fenced, MemoryStore, WholeLog, journal_part
from tests.simulation.watchdog import clock_must_advance

if TYPE_CHECKING:
    from otp.copies.store import Store

KEY = "here/1"
OFFICERS = Officers("secret")
NODES = embedded_members().nodes
MEMBERS = place(embedded_members(), KEY)
TICK_SECONDS = 0.04
"""The interval of an election's timer, unless the course is exact."""
STEP_SECONDS = 0.001
"""The shortest time between two ticks."""
NEVER = float("inf")
NOTICE_SECONDS = 0.4
"""A node notices within this time that another one is unreachable, or is back."""
SCAN_SECONDS = 0.5
"""The interval in which nodes start the copies that they lack, and dismiss those of no use."""
HOPS_MAX = 8
"""As `otp.node.mailroom` has it."""
CLOCK_MS_MAX = 1 << 42


Request: TypeAlias = Command | GetOutcome | GetProjection


class Killed(Exception):
    """The process was killed between two effects."""


class Conditions(NamedTuple):
    """The probabilities of faults in a run."""

    loss: float
    repeat: float
    delay: float
    stale: float  # part of the messages that arrive seconds late
    kill: float  # chance to be killed between two effects
    fault_every: float

    @classmethod
    def drawn(cls, rng: random.Random, *, lasting: bool) -> Conditions:
        if lasting:  # a long fault shows little if other faults end each epoch before it does
            return cls(
                loss=rng.choice((0.0, 0.0, 0.02, 0.1)),
                repeat=rng.choice((0.0, 0.0, 0.1)),
                delay=rng.choice((0.001, 0.005, 0.03)),
                stale=rng.choice((0.0, 0.0, 0.01)),
                kill=rng.choice((0.0, 0.0, 0.0005)),
                fault_every=rng.choice((0.4, 0.8, 1.5)),
            )
        return cls(
            loss=rng.choice((0.0, 0.02, 0.1, 0.3)),
            repeat=rng.choice((0.0, 0.1, 0.5)),
            delay=rng.choice((0.001, 0.005, 0.03)),
            stale=rng.choice((0.0, 0.01, 0.05)),
            kill=rng.choice((0.0, 0.0, 0.001, 0.004)),
            fault_every=rng.choice((0.15, 0.4, 1.0)),
        )


CALM = Conditions(loss=0, repeat=0, delay=0.001, stale=0, kill=0, fault_every=1e9)


class Shape(NamedTuple):
    """The kind of log in a run. The defaults are those of an election."""

    copies: int = 5
    trims: bool = False
    resizes: bool = False  # `copies` is only the number at the start

    @classmethod
    def drawn(cls, seed: int, copies: int | str | None, trims: bool | None) -> Shape:
        """Draws what is None. `copies` may be `CHANGING`."""
        rng = random.Random(f"shape {seed}")  # of its own, so that it does not change the schedule
        drawn, start = rng.choice((1, 3, 3, 5, 5, 5, CHANGING, CHANGING)), rng.choice(COPY_COUNTS)
        copies = drawn if copies is None else copies
        trims = rng.random() < 0.5 if trims is None else trims
        return cls(start, trims, True) if copies == CHANGING else cls(int(copies), trims)


CHANGING = "changing"
ELECTION = Shape()


class Attempt:
    """One attempt of a client. For the copies it is the sender of a call (`otp.From`)."""

    def __init__(self, world: World, id: object, request: Request) -> None:
        self.world, self.id, self.request = world, id, request
        self.call: ClientRequest
        if isinstance(request, GetOutcome | GetProjection):
            self.call = request
        else:
            self.call = CommandBatch(KEY, (msgspec.Raw(msgspec.msgpack.encode(request)),), "secret")
        self.history = world.history
        self.since = len(self.history.events)
        self.hops = 0
        self.origin = ""  # the node of the client
        self.node = ""  # where the call is now

    def reply(self, answer: Any) -> None:
        self.world.replied(self, answer[0] if isinstance(answer, list) else answer)


class Host:
    """One process with a copy: it does for `ElectionCopy` what `CopyServer` does."""

    def __init__(self, world: World, node: str, store: MemoryStore, number: int) -> None:
        self.world, self.node, self.store = world, node, store
        self.whole_log = WholeLog(store, world.saved)
        self.name = f"{node}#{number}"
        self.alive = True
        self.frozen = False
        self.watched: Host | None = None
        self.served = 0  # the last epoch in which this process was the writer
        self.asked: list[object] = []  # requests that are on their way to the record store or back
        self.lost_nodes: set[str] | None = None  # those that it knows of, once it watches nodes
        self.tick_at = NEVER
        self._timer: object = None
        self._draining = False
        self._sent: Entry | None = None  # the last one
        self.copy = self.new_copy()
        self.arrive(None)

    def new_copy(self) -> Any:
        copy = ElectionCopy(
            key=KEY,
            node=self.node,
            store=cast("Store", self),
            host=self,
            owner=self.name,
            officers=OFFICERS,
        )
        copy.commands._log = cast("Store", self.whole_log)
        return copy

    @property
    def serving(self) -> bool:
        return self.alive and self.copy.machine.phase == "serve"

    # --- inputs --------------------------------------------------------------------------------

    def arrive(self, item: Any) -> None:
        """Adds an input, or a call; all that arrive at the same time are handled in one step."""
        if not self.alive:
            return
        if isinstance(item, Attempt):
            self.world.run_in(self, partial(self.copy.handle, item.call, item))
        elif item is not None:
            self.copy.take(item)
        if not self._draining:
            self._draining = True
            self.world.after(self.world.rng.choice((0.0, 0.0, 0.002)), self.drain)

    def drain(self) -> None:
        self._draining = False
        if self.frozen or not self.alive:
            return
        self.world.run_in(self, partial(self.copy.step, self.world.now))
        if not self.alive or not self.copy.busy:
            return
        if self.world.course.exact:
            self._tick_after(self.copy.tick_seconds)
        else:
            self._tick_after(TICK_SECONDS * self.world.pace)

    def clock(self) -> float:
        return self.world.now

    def _tick_after(self, seconds: float) -> None:
        """Sets the timer, unless it ends earlier."""
        at = self.clock() + max(seconds, STEP_SECONDS)
        if at < self.tick_at:
            self.tick_at, self._timer = at, object()
            self.world.at(at, partial(self._wake, self._timer))

    def _wake(self, timer: object) -> None:
        if timer is self._timer:
            self.tick_at = NEVER
            self.arrive(Tick())

    def _watch_node(self, node: str) -> None:
        """From now on, the process hears of all nodes. It hears again if this one is lost."""
        if self.lost_nodes is None:
            self.lost_nodes = set()
            self.world.after(NOTICE_SECONDS / 10, self._notice_nodes)
        elif self.world.is_cut(self.node, node):
            self.lost_nodes.discard(node)

    def _notice_nodes(self) -> None:
        if not self.alive:
            return
        self.world.after(NOTICE_SECONDS, self._notice_nodes)
        lost = {node for node in NODES if self.world.is_cut(self.node, node)}
        for node in sorted(lost.symmetric_difference(self.lost_nodes or ())):
            self.world.count("node lost" if node in lost else "node back")
            self.arrive(NodeChanged(node, unreachable=node in lost))
        self.lost_nodes = lost

    # --- the store, whose process may be killed before each change -------------------------------

    def state(self) -> Any:
        return self.store.state()

    def read(self, position: int) -> Entry:
        return self.store.read(position)

    def scan(self, start: int = 1, stop: int | None = None) -> Iterator[Entry]:
        return self.whole_log.scan(start, stop)  # only the election scans

    def apply(self, save: Save) -> None:
        self.world.between_effects()
        if save.entries and save.entries[-1] is self._sent and self.world.loses_sent_entry():
            self.world.count("sent but never saved")
            raise Killed
        if save.first is not None and save.first.position > self.store.state().last.position:
            self.world.count(f"{self.copy.role if save.voter else 'empty copy'} begins later")
        self.store.apply(save)
        self.world.check_incarnation(self, save.incarnation)
        self.world.saved.update((entry.hash, entry) for entry in save.entries)

    # --- see `CopyHost` -------------------------------------------------------------------------

    def perform(self, effect: HostEffect) -> None:
        match effect:
            case Send(to, message):
                self.world.between_effects()
                if isinstance(message, Append) and message.entries:
                    self._sent = message.entries[-1]
                for node in to:
                    self.world.send(self.node, node, message)
            case GetRecord():
                self.world.read_record(self)
            case RegisterIncarnation(before):
                self.world.register(self, before)
            case ReadJournal(join):
                most = self.world.rng.choice((1, 3, 1024))
                part = journal_part(self.world.journals.get(self.node, []), join.after, most)
                self.world.after(0.01, partial(self.arrive, adopt_from_journal(join, part)))
            case SwapRecord(expected, record):
                self.world.between_effects()
                self.world.swap(self, expected, record)
            case Watch(node):
                self.world.watch(self, node)
            case WatchNode(node) if self.world.course.exact:
                self._watch_node(node)
            case StartCopies(nodes):
                for node in nodes:
                    way = self.world.network.one_way(self.node, node)
                    self.world.after(0.01 + way, partial(self.world.start_missing, node))

    def count(self, sender: Any, node: str) -> None:
        raise AssertionError("no client asks for a result")

    def confirm_sleep(self) -> None:
        raise AssertionError("this election never sleeps")

    def may_wake(self, record: Record, then: Callable[[bool], None]) -> None:
        raise AssertionError("this election never sleeps")

    def pass_on(self, sender: Any, node: str) -> None:
        self.world.count("passed on")
        if sender.hops < HOPS_MAX:
            sender.hops += 1
            self.world.call(node, sender)

    def log(self, text: str) -> None:
        if "back in time" in text and not self.world.counts.get("old folder"):
            raise Violation(f"{self.name} is taken for an old folder")
        self.world.count(text.partition(",")[0])
        self.world.log(f"{self.name}: {text}")

    def clock_ms(self) -> int:
        """The clocks of the nodes differ and jump: nothing that is safe depends on them."""
        return self.world.clocks.randrange(CLOCK_MS_MAX)


class World:
    """All nodes, the network and the record store. `run` advances the clock."""

    host_class = Host
    calm_seconds = 15.0
    """Far more than any wait of the protocol. A run ends as soon as all is well."""

    def __init__(
        self,
        seed: int,
        shape: Shape = ELECTION,
        *,
        distance: Distance = NEAR,
        course: Course = SHORT,
        tracing: bool = False,
    ) -> None:
        self.network = Network(distance, seed, has_lanes=course.exact)
        self.course = course
        self.pace = max(distance.pace, LASTING_PACE) if course.lasting else distance.pace
        self.shape = shape
        self.copies = shape.copies  # how many the managers want
        self.rng = random.Random(seed)
        self.clocks = random.Random(seed)  # of its own, so that it does not change the schedule
        self.tracing = tracing
        self.now = 0.0
        self.trace: list[str] = []
        self.history = History()
        self.conditions = Conditions.drawn(self.rng, lasting=course.lasting)
        self.record = Record(1, MEMBERS[0], MEMBERS[: self.copies], "pending", None, 1, "creator")
        self.ring = embedded_members()
        self.views = dict.fromkeys(NODES, self.ring)  # a node may have an old list of the nodes
        self.store_down = False
        self.without_store: set[str] = set()  # nodes that are cut off from it
        self.moves = True  # whether the managers move the log to its right nodes
        self.is_silent = False  # whether the clients have given up
        self.record_key = KEY  # worlds that share their coordinators need different ones
        self.coordinators = Coordinators(self)
        self.coordinators.logs[KEY] = self
        self.blocked: set[tuple[str, str]] = set()
        self.stores: dict[str, MemoryStore] = {}
        self.lives: dict[tuple[str, int], MemoryStore] = {}  # by node and incarnation
        self.saved: dict[bytes, Entry] = {}  # by hash: all entries that any copy ever had
        self.outdated: MemoryStore | None = None  # a copy with ballots that were given up
        self.journals: dict[str, list[Entry]] = {}
        self.hosts: dict[str, Host] = {}
        self.wiped: set[str] = set()  # nodes that have ever lost their copy
        self.zombies: list[Host] = []
        self.waiting: dict[object, Request] = {}
        self.counts: dict[str, int] = {}
        self.moments = itertools.count()
        self._serial = itertools.count()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        for node in self.record.members:
            self.start(node)
        self.after(SCAN_SECONDS, self.scan)

    def log(self, text: str) -> None:
        if self.tracing:
            self.trace.append(f"{self.now:9.4f} {text}")

    def count(self, what: str) -> None:
        self.counts[what] = self.counts.get(what, 0) + 1

    # --- time ----------------------------------------------------------------------------------

    def after(self, delay: float, action: Callable[[], None]) -> None:
        self.at(self.now + delay, action)

    def paced(self, delay: float, action: Callable[[], None]) -> None:
        """Like `after`, for a delay that grows with the distance."""
        self.after(delay * self.pace, action)

    def at(self, time: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (time, next(self._serial), action))

    def skip(self, seconds: float) -> None:
        """Advances the clock while nothing happens. Raises Violation if a copy has a timer."""
        busy = [host.name for host in self.hosts.values() if host.copy.busy]
        if busy:
            raise Violation(f"{busy} cause load while the log is idle")
        self._events = [(at + seconds, serial, action) for at, serial, action in self._events]
        self.now += seconds
        for host in self.hosts.values():
            host.tick_at += seconds

    def run(self, seconds: float, *, until: Callable[[], bool] | None = None) -> bool:
        """Advances the clock. Returns True as soon as `until` does."""
        end = self.now + seconds
        with clock_must_advance(lambda: self.now):
            while self._events and self._events[0][0] <= end:
                self.now, _, action = heapq.heappop(self._events)
                action()
                if until is not None and until():
                    return True
        self.now = end
        return False

    # --- processes -----------------------------------------------------------------------------

    def start(self, node: str) -> None:
        """Starts the process of a node, with a new copy if it has none."""
        if node not in self.stores:
            self.stores[node] = self.new_store(node)
        host = self.host_class(self, node, self.stores[node], next(self._serial))
        self.hosts[node] = host
        self.log(f"{host.name} starts")
        if self.course.exact and self.reaches_store(node) and self.rng.random() < 0.3:
            # Its manager asks it to check the record. That answer may overtake its registration.
            self.after(self.rng.uniform(0.0, 0.02), partial(self.read_record, host))

    def check_incarnation(self, host: Host, incarnation: int) -> None:
        """R8: otherwise a writer takes an empty copy for the one that has acknowledged entries."""
        if not incarnation:
            return
        if self.lives.setdefault((host.node, incarnation), host.store) is not host.store:
            raise Violation(f"two lives of the copy on {host.node} save incarnation {incarnation}")

    def new_store(self, node: str) -> MemoryStore:
        return MemoryStore()

    def start_missing(self, node: str) -> None:
        if node not in self.hosts:
            self.start(node)

    def scan(self) -> None:
        """Each node starts the copies that it lacks. Copies that are not in the record check it."""
        self.after(SCAN_SECONDS, self.scan)
        if self.store_down:
            return
        for node in NODES:
            if node in self.without_store:
                continue
            if node in holders(self.record):
                self.start_missing(node)
            if node in self.hosts and (self.record.recovered or node not in holders(self.record)):
                self.hosts[node].arrive(RecordRead(self.record))
        writer = self.hosts.get(self.record.writer)
        if writer is not None and self.moves:
            self.move(writer)

    def move(self, writer: Host) -> None:
        """The manager of the writer's node asks for the next step towards the right nodes."""
        match next_step(KEY, self.record, self.views[writer.node], self.place):
            case ReplaceCopies(members, version):
                writer.arrive(ChangeMembers(members, version))
            case MoveWriter(node) if not self.is_cut(writer.node, node):
                writer.arrive(HandOverTo(node))

    def place(self, nodes: NodeList, key: str) -> tuple[str, ...]:
        return place(nodes, key)[: self.copies]

    def change_ring(self, ring: MemberList) -> None:
        """Nodes join or leave. Each node notices it at another time."""
        self.ring = ring
        for node in NODES:
            self.after(self.rng.uniform(0.0, 2.0), partial(self.update_view, node, ring))

    def update_view(self, node: str, ring: MemberList) -> None:
        if ring.version > self.views[node].version:
            self.views[node] = ring

    def run_in(self, host: Host, action: Callable[[], None]) -> None:
        """Runs a part of a process, checks what it has committed, and handles its end."""
        try:
            action()
            self.observe(host)
        except CopiesDiffer as problem:
            raise Violation(str(problem)) from None
        except CopyDismissed:
            self.count("dismissed")
            if self.stores.get(host.node) is host.store and host.node in holders(self.record):
                raise Violation(f"{host.name} deletes a copy that is needed") from None
            self.died(host, restarts=False)
            self.delete_store(host)
        except CopyReplaced:
            self.count("replaced")
            self.delete_store(host)
            self.died(host)
        except (Killed, Fenced, CopyStopped) as end:
            self.log(f"{host.name} exits: {end!r}")
            if host.serving:  # it may have sent a commit position before it was killed
                self.observe(host, exited=True)
            self.died(host)

    def observe(self, host: Host, *, exited: bool = False) -> None:
        """Checks what this process has committed, or shows."""
        if host.store is self.outdated:
            return
        machine, visible = host.copy.machine, host.copy.visible
        log, state = host.whole_log, host.store.state()
        if exited:  # a single copy commits in the step that saves, but tells nobody before that
            visible = min(visible, state.last.position)
        if host.copy.role == "writer":
            if machine.phase == "serve":
                if machine.epoch != host.served:  # type: ignore[union-attr]
                    host.served = machine.epoch  # type: ignore[union-attr]
                    self.log(f"{host.name} serves epoch {host.served}")
                    self.history.serving(log, host.served, host.name)
                self.history.commit(log, visible, host.name)
        else:
            self.history.shown(log, visible, host.name)
        if state.first.position:  # R17: only committed entries are dropped
            self.history.shown(log, state.first.position, f"the start of {host.name}")

    def died(self, host: Host, *, restarts: bool = True) -> None:
        """A process exits. The supervisor of its node restarts it."""
        host.alive = False
        for other in (*self.hosts.values(), *self.zombies):
            if other.watched is host:
                self.lose_watched(other)
        if self.hosts.get(host.node) is host:
            del self.hosts[host.node]
            if restarts:
                self.after(self.rng.uniform(0.01, 0.3), partial(self.start_missing, host.node))

    def delete_store(self, host: Host) -> None:
        if self.stores.get(host.node) is host.store:  # else it belongs to another machine
            del self.stores[host.node]

    def between_effects(self) -> None:
        if self.conditions.kill and self.rng.random() < self.conditions.kill:
            self.count("killed between effects")
            raise Killed

    def loses_sent_entry(self) -> bool:
        """R1: whether a writer dies between sending and saving, which is its longest wait."""
        return bool(self.conditions.kill) and self.rng.random() < 20 * self.conditions.kill

    def full_copies(self, nodes: tuple[str, ...]) -> list[str]:
        """Returns the nodes whose copy has the whole log."""
        return [node for node in nodes if node in self.stores and self.stores[node].state().voter]

    @property
    def writer(self) -> Host | None:
        """The process that serves the election."""
        serving = [host for host in self.hosts.values() if host.serving]
        return max(serving, key=lambda host: host.store.state().promised, default=None)

    # --- monitors ------------------------------------------------------------------------------

    def watch(self, host: Host, node: str) -> None:
        def found() -> None:
            host.watched = self.hosts.get(node)
            if host.watched is None or self.is_cut(host.node, node):
                self.lose_watched(host, node)

        self.after(0.001 + self.network.one_way(host.node, node), found)

    def lose_watched(self, host: Host, node: str = "") -> None:
        gone = node or (host.watched.node if host.watched else "")
        host.watched = None
        seconds = self.rng.uniform(0.001, 0.02) + self.network.one_way(gone, host.node)
        self.after(seconds, partial(host.arrive, CopyDown(gone)))

    def is_cut(self, node: str, other: str) -> bool:
        return (node, other) in self.blocked or (other, node) in self.blocked

    def cut(self, links: set[tuple[str, str]]) -> None:
        """Cuts connections. A connection that loses one direction is closed after a moment."""
        self.blocked |= links
        for host in self.hosts.values():
            if host.watched is not None and self.is_cut(host.node, host.watched.node):
                self.lose_watched(host)

    # --- network -------------------------------------------------------------------------------

    def send(self, source: str, to: str, message: AnyCopyMessage) -> None:
        rng, conditions = self.rng, self.conditions
        if (source, to) in self.blocked or rng.random() < conditions.loss:
            return

        way = self.network.carry(source, to, message, self.now)
        if way and conditions is CALM:  # disorder would cost round trips
            self.after(way, partial(self.deliver, source, to, message))
            return

        for _ in range(1 + (rng.random() < conditions.repeat)):
            delay = way + rng.expovariate(1 / conditions.delay)
            if rng.random() < conditions.stale:
                delay += rng.uniform(0.2, 4.0)
            self.after(delay, partial(self.deliver, source, to, message))

    def deliver(self, source: str, to: str, message: AnyCopyMessage) -> None:
        here = [self.hosts[to]] if to in self.hosts else []
        for host in (*here, *(zombie for zombie in self.zombies if zombie.node == to)):
            if host.alive:
                if self.tracing:
                    self.log(f"{source} -> {host.name} {brief(message)}")
                self.count(type(message).__name__)
                host.arrive(message)

    # --- the record ----------------------------------------------------------------------------

    def reaches_store(self, node: str) -> bool:
        return not self.store_down and node not in self.without_store

    def read_record(self, host: Host) -> None:
        self._ask_store(host, ReadRecord(self.record_key), RecordRead)

    def swap(self, host: Host, expected: Record, record: Record) -> None:
        check_change(KEY, expected, record)
        request = CasRecord(self.record_key, expected, record)
        self._ask_store(host, request, lambda answer: RecordRead(answer[1]))

    def register(self, host: Host, expected: int) -> None:
        if host not in self.zombies:  # the name belongs to another machine now
            request = RegisterCopy(self.record_key, host.node, expected)
            self._ask_store(host, request, lambda answer: Registered(expected, *answer))

    def change_record(self, expected: Record, record: Record) -> bool:
        """Compare-and-swap, at the moment when it takes effect."""
        if not self.may_swap(expected):
            return False
        if msgspec.structs.replace(record, incarnations=expected.incarnations) != expected:
            self.count_change(record)
            self.log(f"record: epoch {record.epoch} {record.status} by {record.owner}")
        self.record = record
        return True

    def count_change(self, record: Record) -> None:
        """Counts rare changes of the record, which a simulation must contain."""
        if {*record.members} != {*self.record.members}:
            self.count("other members")
        if len(record.members) != len(self.record.members):
            self.count(f"from {len(self.record.members)} to {len(record.members)} copies")
        if record.epoch > self.record.epoch and self.record.status == "pending":
            self.count("pending epoch replaced")

    def may_swap(self, expected: Record) -> bool:
        return self.record == expected

    def _ask_store(self, host: Host, request: Any, as_input: Callable[[Any], object]) -> None:
        """Lets a request take effect, perhaps twice. A store that can be slow has queues."""
        if self.network.is_far or self.course.lasting:
            self._ask_coordinator(host, request, as_input)
            return
        if self.store_down:
            return

        def take_effect() -> None:
            answer = as_input(self._carry_out(request))
            if not self.store_down and self.rng.random() >= self.conditions.loss:
                self.after(self.rng.uniform(0.001, 0.02), partial(host.arrive, answer))

        self.after(self.rng.uniform(0.001, 0.02), take_effect)
        if self.rng.random() < self.conditions.repeat / 5:
            self.after(self.rng.uniform(0.001, 1.0), take_effect)

    def _carry_out(self, request: ReadRecord | CasRecord | RegisterCopy) -> object:
        match request:
            case CasRecord(_, expected, record) if expected is not None:
                return self.change_record(expected, record), self.record
            case RegisterCopy(_, node, before):
                new = with_next_incarnation(self.record, node, before)
                self.record = new or self.record
                return new is not None, self.record
        return self.record

    def _ask_coordinator(self, host: Host, request: Any, as_input: Callable[[Any], object]) -> None:
        """Like `CopyServer`, a host leaves out a request if an answer on its way will do."""
        if is_redundant(request, host.asked):
            return

        def arrived(answer: Any) -> None:
            if not isinstance(answer, Exception):
                host.arrive(as_input(answer))

        def answered(answer: Any) -> None:
            host.asked.remove(request)
            arrived(answer)

        ask = partial(self.coordinators.ask, host.node)
        host.asked.append(request)
        ask(request, answered)
        if self.rng.random() < self.conditions.repeat / 5:
            self.after(self.rng.uniform(0.001, 1.0), partial(ask, request, arrived))
        if self.rng.random() < self.conditions.repeat:  # another process of the node reads
            read = partial(ask, ReadRecord(self.record_key), lambda _: None)
            self.after(self.rng.uniform(0.0, 2 * self.network.distance.round_trip), read)

    def begin_history(self, best: NodeLog) -> None:
        """A person continues with a log that lacks acknowledged ballots: they never happened."""
        if best.source == "journal":  # the node may have lost its copy
            log = MemoryStore()
            log.entries = self.journals[best.node]
        else:
            log = self.stores[best.node]
        self.history = History()
        self.history.commit(log, best.last.position, "a person")
        waiting, self.waiting = self.waiting, {}
        for id, request in waiting.items():
            if not isinstance(request, GetProjection):  # its reader may have seen later entries
                self.submit(id, request)

    # --- clients -------------------------------------------------------------------------------

    def probe(self, id: object) -> None:
        """Makes a request that only a writer with a quorum can answer."""
        self.submit(id, GetOutcome(KEY))

    def give_up(self) -> None:
        """The clients repeat none of their requests."""
        self.is_silent = True
        self.waiting.clear()

    def are_equal(self, nodes: Collection[str]) -> bool:
        """Whether these nodes have the same whole log, and know that it is committed."""
        if not all(node in self.stores for node in nodes):
            return False
        states = [self.stores[node].state() for node in nodes]
        last = states[0].last
        return all(s.voter and s.last == last and s.commit == last.position for s in states)

    def has_converged(self) -> bool:
        """Whether the writer of the record serves, and all members are equal and idle."""
        record = self.record
        hosts = [self.hosts.get(node) for node in record.members]
        if record.status != "active" or any(host is None or host.copy.busy for host in hosts):
            return False
        writer = self.hosts[record.writer]
        return writer.serving and writer.served == record.epoch and self.are_equal(record.members)

    def is_served(self, apart: tuple[str, ...]) -> bool:
        """Whether the clients wait for nothing. The nodes `apart` are cut off."""
        return not self.waiting

    def submit(self, id: object, request: Request, node: str = "") -> None:
        """Sends a request, by default on any node. Repeats it until an answer arrives."""
        if not isinstance(request, GetProjection):
            reads = isinstance(request, GetOutcome)
            self.history.called(id, next(self.moments), reads=reads)
        self.waiting[id] = request
        self._try(id, node)

    def _try(self, id: object, node: str) -> None:
        if self.course.lasting and self.conditions is CALM:
            node = ""  # the chosen node may stay cut off for ever
        if id in self.waiting:
            attempt = Attempt(self, id, self.waiting[id])
            attempt.origin = attempt.node = node or self.rng.choice(NODES)
            self.call(attempt.origin, attempt)
            self.paced(self.rng.uniform(0.2, 1.0), partial(self._try, id, node))

    def call(self, node: str, attempt: Attempt) -> None:
        """Delivers a call to the copy on a node; without one, its manager forwards it."""
        if self.rng.random() < self.conditions.loss:
            return
        for zombie in self.zombies:
            if zombie.node == node:
                self.after(0.001, partial(zombie.arrive, attempt))
        host = self.hosts.get(node) or self.hosts.get(self.record.writer)
        if host is not None:
            way = self.network.carry(attempt.node, host.node, attempt.call, self.now)
            attempt.node = host.node
            self.after(0.001 + way, partial(host.arrive, attempt))

    def replied(self, attempt: Attempt, answer: Any) -> None:
        """Checks an answer at the moment when a copy sends it. It may be lost on its way."""
        if attempt.history is not self.history:
            return
        moment, request = next(self.moments), attempt.request
        for host in (*self.hosts.values(), *self.zombies):
            if host.serving:
                self.observe(host)
        self.count(f"answer {type(answer).__name__}")
        match answer:
            case Recorded():
                self.history.recorded(request, answer, moment)  # type: ignore[arg-type]
            case Refused():
                self.history.refused(request, answer, attempt.since)  # type: ignore[arg-type]
            case Outcome(status):
                self.history.read(attempt.id, status, attempt.since, moment)
            case Projected():
                self.history.projected(answer, request)  # type: ignore[arg-type]
            case _:
                return
        if self.conditions is CALM or self.rng.random() >= max(self.conditions.loss, 0.05):
            self._send_answer(attempt)

    def _send_answer(self, attempt: Attempt) -> None:
        def arrived() -> None:
            if attempt.history is self.history:
                self.waiting.pop(attempt.id, None)

        if self.network.is_far:
            self.after(self.network.one_way(attempt.node, attempt.origin), arrived)
        else:
            arrived()


def brief(message: AnyCopyMessage) -> str:
    """Returns a message as one line of a trace."""
    parts = []
    for name in message.__struct_fields__[3:]:
        value = getattr(message, name)
        if name == "entries":
            value = [f"{entry.position}@e{entry.epoch}" for entry in value]
        elif isinstance(value, EntryId):
            value = f"{value.position}@e{value.epoch}"
        elif isinstance(value, bytes):
            value = value.hex().lstrip("0")
        parts.append(f"{name}={value}")
    return f"{type(message).__name__}(e{message.epoch} {' '.join(parts)})"
