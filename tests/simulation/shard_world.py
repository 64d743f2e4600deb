"""The world with a shard of durable actors as the user of the log, and a front on each node.

`ShardHost` and `Front` stand for the two processes. All that they call is production code.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, cast

from msgspec.structs import replace

from otp.copies.log_copy import HostEffect
from otp.copies.store import StoreError
from otp.core.messages import Reason
from otp.durable.answers import attempt_of
from otp.durable.call_queue import CallQueue
from otp.durable.cluster.writer_search import WriterSearch
from otp.durable.durable import Durable
from otp.durable.folder import GROUP_MESSAGES
from otp.durable.front import PAUSE_SECONDS
from otp.durable.requests import SettleFailed
from otp.durable.rows import Answer, Calls, Later, Retry, encode
from otp.durable.runner import NoLimits, Runner
from otp.durable.shard import SLEEP_SECONDS_MAX
from otp.durable.shard_copy import ShardCopy
from otp.durable.state.attempt import Attempt
from otp.replication.events import ReadJournal, Save
from otp.replication.messages import Entry
from otp.worker.methods import REQUEST_ID
from tests.simulation.accounts import GROUP, Account
from tests.simulation.course import SHORT, Course
from tests.simulation.distance import NEAR, Distance
from tests.simulation.history import Violation
from tests.simulation.shard_history import (
    REMEMBER_SECONDS,
    SKEW_SECONDS_MAX,
    Request,
    ShardHistory,
)
from tests.simulation.world import CALM, KEY, NEVER, NODES, Host, Killed, Shape, World

KEYS = ("ann", "bob", "cy")
TRIM_FAULT_SHARE = 0.1
"""While a single copy is trimmed, it dies before this share of its saves, and after as many."""
BUSY_NODES = NODES[::4]
"""Their fronts get most calls, so that batches have several."""
FIRST_DAY = 1.8e9
"""The time of day at which a run begins."""
FOLLOWER_AHEAD_SECONDS = 3 * 24 * 3600.0
SPINS_MAX = 10
"""Steps in a row that change nothing, and ask for the next one at once."""
SOON_SECONDS = 3600.0
"""The calm waits for timers that are due within this time."""
BUG_SHARES = (0.0, 0.2, 0.5)
"""Each seed draws how many deferred calls raise an exception, until the calm."""
CRASH = Reason("crash", "killed")

Then = Callable[[Answer | None], None]
"""Gets the answer to a call, or None if nobody knows whether it has run."""


class ShardHost(Host):
    """One process with a copy: it does for `ShardCopy` what `Shard` does.

    A slow method puts the clock of its process ahead. Until the world has caught up, the process
    gets no message, and nothing that it has sent since then leaves.
    """

    world: ShardWorld
    copy: ShardCopy
    durable: type[Durable] = Account

    def new_copy(self) -> ShardCopy:
        self._busy_until = 0.0
        self._mailbox: list[Callable[[], object]] = []
        self._progress: tuple[object, ...] = ()
        self._spins = 0
        return ShardCopy(
            key=KEY,
            node=self.node,
            store=cast("Any", self),
            host=self,
            owner=self.name,
            error_messages=GROUP_MESSAGES,
            methods=Runner(self.durable, GROUP, NoLimits()),
            remember=REMEMBER_SECONDS,
            clock=self.clock,
            is_shared=self.world.shape.copies > 1 or self.world.shape.resizes,
        )

    # --- time ----------------------------------------------------------------------------------

    def clock(self) -> float:
        return max(self.world.now, self._busy_until)

    def time(self) -> float:
        return FIRST_DAY + self.world.skews[self.node] + self.clock()

    def clock_ms(self) -> int:
        """Nothing may depend on the clock of a follower, so that one is days ahead."""
        if hasattr(self, "copy") and self.copy.role == "follower":
            return int((self.time() + FOLLOWER_AHEAD_SECONDS) * 1000)
        return int(self.time() * 1000)

    def spend(self, seconds: float) -> None:
        """A method takes so long."""
        if seconds:
            self.world.count("slow method")
            self.world.log(f"{self.name} runs a method for {seconds} s")
            self._busy_until = self.clock() + seconds

    def in_time(self, action: Callable[[], None]) -> None:
        """Does something when the world has reached the clock of this process."""

        def late() -> None:
            if self.alive:
                self.world.run_in(self, action)

        if self._busy_until > self.world.now:
            self.world.at(self._busy_until, late)
        else:
            action()

    # --- steps ---------------------------------------------------------------------------------

    def post(self, action: Callable[[], object]) -> None:
        """Adds a message that is not for the log."""
        self._mailbox.append(action)
        self.arrive(None)

    def drain(self) -> None:
        if self._busy_until > self.world.now:
            self.world.at(self._busy_until, self.drain)
            return
        self._draining = False
        if self.alive and not self.frozen:
            self.world.run_in(self, self._step)
            if self.alive:
                self._after_step()

    def _step(self) -> None:
        self.world.running = self
        mailbox, self._mailbox = self._mailbox, []
        for action in mailbox:
            action()
        try:
            self.copy.step(self.world.now)
        except StoreError as error:
            raise Violation(f"{self.name}: {error}") from None

    def _after_step(self) -> None:
        copy, history = self.copy, self.world.history
        pace = 1.0 if self.world.course.exact else self.world.pace
        seconds = copy.tick_seconds * pace if copy.busy else NEVER
        self._check_progress(is_hurried=not seconds)
        for later in copy.due_calls(self.time()):
            history.calls_later(later, self.name)
            self.in_time(partial(self._call_later, later))
        if copy.commands.writes and (wait := copy.outbox.seconds_to_wait(self.time())) < NEVER:
            seconds = min(seconds, wait, SLEEP_SECONDS_MAX)
        self._tick_after(seconds)
        if copy.role == "follower":
            history.check_memory(copy.table, self.name)

    def _check_progress(self, *, is_hurried: bool) -> None:
        """A copy that waits for others must not use a whole core meanwhile."""
        copy = self.copy
        progress = (copy.table.position, copy.table.new_bytes, copy.commands.first)
        progress += (len(copy.commands._requests), copy.commands._last_read)
        self._spins = self._spins + 1 if is_hurried and progress == self._progress else 0
        self._progress = progress
        if self._spins > SPINS_MAX:
            raise Violation(f"{self.name} spins as a {copy.role} in phase {copy.machine.phase}")

    def _call_later(self, later: Later) -> None:
        def ended(answer: Answer | None) -> None:
            attempt = attempt_of(answer.failure, key) if answer else Attempt(TimeoutError("none"))
            if later.to and attempt.error is None:
                self.world.delivered[later.id] = later
            self.post(lambda: self._later_ended(later, attempt))

        key = later.to.rpartition(":")[2] or later.key
        self.world.count("transfer sent" if later.to else "timer sent")
        self.world.fronts[self.node].call(key, later.body, later.timeout, ended, later.id)

    def _later_ended(self, later: Later, attempt: Attempt) -> None:
        self.world.count(f"call for later ends on a {self.copy.role}")
        self.copy.call_ended(later, self.time(), attempt)

    # --- the store, and `CopyHost` --------------------------------------------------------------

    path = "memory"

    def apply(self, save: Save) -> None:
        self._interrupt_trim(save)
        super().apply(save)
        self._interrupt_trim(save)

    def _interrupt_trim(self, save: Save) -> None:
        """Each save is atomic and synced, so a power cut is a kill that takes the fronts along."""
        world, table = self.world, self.copy.table
        if world.conditions is CALM or not table.trims_early:
            return
        if save.first is not None:
            moment = "a trim"
        elif table.needs_sweep:
            moment = "an urgent sweep" if table.needs_urgent_sweep else "an early sweep"
        else:
            return
        if world.rng.random() >= TRIM_FAULT_SHARE:
            return
        fault = world.rng.choice(("kill", "power cut"))
        world.count(f"{fault} during {moment}")
        world.log(f"{self.name}: {fault} during {moment}")
        if fault == "power cut":
            for front in [*world.fronts.values()]:
                front.crash()
        raise Killed

    def scan(self, start: int = 1, stop: int | None = None) -> Iterator[Entry]:
        return self.store.scan(start, stop)

    def perform(self, effect: HostEffect) -> None:
        if not isinstance(effect, ReadJournal):  # a shard has none
            self.in_time(partial(super().perform, effect))

    def pass_on(self, sender: Any, node: str) -> None:
        self.world.count("passed on")
        sender.reply(Retry("the writer is on another node", node))


class Delivery:
    """A batch on its way from a front to a node. For the copy it is the sender (`otp.From`)."""

    def __init__(self, front: Front, node: str, batch: Calls) -> None:
        self.world, self.front, self.node = front.world, front, node
        self.batch = replace(batch, calls=[replace(call) for call in batch.calls])  # as if encoded
        self.host: ShardHost | None = None
        self._relay = front.search.relay or front.node

    @property
    def is_cut(self) -> bool:
        return self.world.is_cut(self.front.node, self._relay) or self.world.is_cut(
            self._relay, self.node
        )

    def send(self) -> None:
        """A front that loses its connection cannot know whether the batch still arrives.

        A connection delivers nothing twice, so only a batch that says so may have a twin.
        """
        world, rng, conditions = self.world, self.world.rng, self.world.conditions
        if self.is_cut or rng.random() < conditions.loss / 2:
            self.break_off()
            return
        if rng.random() < conditions.stale * 3:
            world.count("late batch")
            self.break_off()
            self._travel(rng.uniform(0.2, 4.0))
            return
        self._travel(0.0)
        if all(call.repeated for call in self.batch.calls) and rng.random() < conditions.repeat:
            world.count("repeated batch")
            Delivery(self.front, self.node, self.batch)._travel(rng.uniform(0.0, 2.0))

    def break_off(self, crash: Reason | None = None) -> None:
        seconds = self.world.rng.uniform(0.001, 0.05)
        self.world.after(seconds, partial(self.front.batch_ended, self, None, crash))

    def _travel(self, seconds: float) -> None:
        self.world.travelling += 1
        self.world.after(seconds + self._delay(), self._arrive)

    def _delay(self) -> float:
        world, one_way = self.world, self.world.network.one_way
        way = one_way(self.front.node, self._relay) + one_way(self._relay, self.node)
        return way + world.rng.expovariate(1 / world.conditions.delay)

    def _arrive(self) -> None:
        world = self.world
        world.travelling -= 1
        everywhere = (*world.hosts.values(), *world.zombies)
        if hosts := [host for host in everywhere if host.node == self.node and host.alive]:
            self.host = host = cast("ShardHost", world.rng.choice(hosts))
            if world.tracing:
                calls = [f"{call.number}{'*' * call.repeated}" for call in self.batch.calls]
                world.log(f"{self.batch.front} -> {host.name} calls {' '.join(calls)}")
            host.post(partial(host.copy.commands.handle, self.batch, self))
        else:
            self._send_reply(Retry(""))

    def reply(self, reply: list[Answer] | Retry) -> None:
        assert self.host is not None
        if self.host.serving:
            self.world.observe(self.host)
        self.host.in_time(partial(self._send_reply, reply))

    def _send_reply(self, reply: list[Answer] | Retry) -> None:
        world = self.world
        if self.is_cut or world.rng.random() < world.conditions.loss:
            world.count("lost reply")
            self.break_off()
        else:
            late = world.rng.uniform(0.2, 2.0) if world.rng.random() < world.conditions.stale else 0
            world.after(late + self._delay(), partial(self.front.batch_ended, self, reply, None))


class Front:
    """The process `front` of a node, for one shard."""

    def __init__(self, world: ShardWorld, node: str) -> None:
        self.world, self.node = world, node
        self.queue = CallQueue(f"front {next(world.moments)} of {node}")
        self.search = WriterSearch(node)
        self.search.others = (*world.record.members, *NODES)
        self.delivery: Delivery | None = None
        self._send_at = 0.0

    @property
    def is_idle(self) -> bool:
        return not (self.queue.sent or self.queue.unsent)

    def call(self, key: str, body: bytes, seconds: float, then: Then, later: str = "") -> None:
        """Queues a call with a timeout. `then` is called once."""
        callers = [then]

        def end(answer: Answer | None) -> None:
            if callers:
                callers.pop()(answer)

        now = self.world.now
        self.queue.add(key, body, end, now + seconds, now, later)
        self.world.after(seconds, partial(end, None))
        self.world.after(0.0, self._drained)

    def batch_ended(self, delivery: Delivery, reply: Any, crash: Reason | None) -> None:
        if delivery is not self.delivery:
            return
        world, self.delivery = self.world, None
        if isinstance(reply, list):
            if self.search.relay:
                world.count("relayed")
            self.search.found()
            self.queue.answered(reply)
        else:
            self.queue.failed(crash, world.now)
            away = [node for node in NODES if world.is_cut(self.node, node)]
            if not self.search.missed(reply.writer if reply else "", away):
                self.search.others = (*world.record.members, *NODES)
                self._send_at = world.now + PAUSE_SECONDS
                world.at(self._send_at, self._drained)
        self._drained()

    def _drained(self) -> None:
        world, queue = self.world, self.queue
        if world.fronts[self.node] is not self:
            return
        if world.now >= self._send_at and (batch := queue.next_batch(world.now)) is not None:
            self.delivery = Delivery(self, self.search.node, batch)
            self.delivery.send()
        finished, queue.finished = queue.finished, []
        for waiting, answer in finished:
            is_down = answer and answer.failure and answer.failure.kind == "serverdown"
            waiting.sender(None if is_down else answer)

    def crash(self) -> None:
        """Its callers get `ServerDown`. Its last batch may still arrive."""
        self.world.fronts[self.node], self.delivery = Front(self.world, self.node), None
        for waiting in (*self.queue.sent, *self.queue.unsent):
            waiting.sender(None)


class ShardWorld(World):
    """A world whose log is a shard. `running` is the process that takes a step."""

    host_class = ShardHost
    calm_seconds = 120.0
    """The pauses of calls for later grow to a minute."""
    history: ShardHistory
    running: ShardHost

    def __init__(
        self,
        seed: int,
        shape: Shape,
        *,
        distance: Distance = NEAR,
        course: Course = SHORT,
        tracing: bool = False,
    ) -> None:
        clocks = random.Random(f"clocks {seed}")
        self.skews = {node: clocks.uniform(0.0, SKEW_SECONDS_MAX) for node in NODES}
        super().__init__(seed, shape, distance=distance, course=course, tracing=tracing)
        self.history = ShardHistory()
        self.fronts = {node: Front(self, node) for node in NODES}
        self.travelling = 0  # batches on their way
        self.delivered: dict[str, Later] = {}  # the transfers that have returned, by id
        self._bugs = random.Random(f"bugs {seed}")
        self._bug_share = self._bugs.choice(BUG_SHARES)
        self._is_retrying = False

    def time(self) -> float:
        """Returns the time of day for the method that runs."""
        return self.running.time()

    def died(self, host: Host, *, restarts: bool = True) -> None:
        super().died(host, restarts=restarts)
        for delivery in self._deliveries():
            if delivery.host is host:
                delivery.break_off(CRASH if self.rng.random() < 0.5 else None)

    def cut(self, links: set[tuple[str, str]]) -> None:
        super().cut(links)
        for delivery in self._deliveries():
            if delivery.is_cut:
                delivery.break_off()

    def _deliveries(self) -> list[Delivery]:
        return [front.delivery for front in self.fronts.values() if front.delivery is not None]

    # --- callers -------------------------------------------------------------------------------

    def request(
        self,
        name: object,
        key: str,
        method: str,
        /,
        *,
        has_id: bool,
        node: str = "",
        **arguments: Any,
    ) -> None:
        """Calls a method, by default on any node. With a request id, until there is an answer."""
        request = self.history.called(key, method, arguments, has_id)
        self.waiting[name] = request
        self._attempt(name, request, node)

    def _attempt(self, name: object, request: Request, node: str = "") -> None:
        if name not in self.waiting:
            return
        fields = {"type": request.method, **request.arguments}
        if request.method != "read":
            fields["id"] = request.id
        if request.has_request_id:
            fields[REQUEST_ID] = str(request.id)
        nodes = self.rng.choice((NODES, BUSY_NODES))
        front = self.fronts[node or self.rng.choice(nodes)]
        seconds = self.rng.choice((0.3, 2.0, 10.0)) * self.pace
        self.log(f"{front.node} gets {request}")
        front.call(request.key, encode(fields), seconds, partial(self._ended, name, request))

    def _ended(self, name: object, request: Request, answer: Answer | None) -> None:
        self.log(f"request {request.id} ends with {answer}")
        if answer is None:
            self.count("no answer")
        else:
            self.count("refused" if answer.failure else f"answered {request.method}")
            self.history.answered(request, answer)
        forgets = self.conditions is not CALM and self.rng.random() < 0.2
        if request.has_request_id and (answer is None or forgets):
            self.after(self.rng.uniform(0.01, 0.5), partial(self._attempt, name, request))
        else:
            self.waiting.pop(name, None)

    def perhaps_raise(self) -> None:
        if self.conditions is not CALM and self._bugs.random() < self._bug_share:
            self.count("call for later raises")
            raise RuntimeError("a bug")

    def retry_failed(self, apart: tuple[str, ...] = ()) -> None:
        """Does what `otp durable --retry` does."""

        def ended(answer: Answer | None) -> None:
            self._is_retrying = False

        if not self._is_retrying and (calls := self.history.failed_calls()):
            self._is_retrying = True
            self.count("failed calls retried")
            front = self.fronts[self._bugs.choice([n for n in NODES if n not in apart])]
            front.call("", encode(SettleFailed(0, calls, retry=True)), 2.0 * self.pace, ended)

    def repeat_transfers(self) -> None:
        """Acts as a sender that was stopped before it saved its answers, or has been restored."""

        def send(later: Later) -> None:
            self.waiting[later.id] = later
            key = later.to.rpartition(":")[2]
            self.fronts[NODES[0]].call(key, later.body, later.timeout, partial(ended, later))

        def ended(later: Later, answer: Answer | None) -> None:
            del self.waiting[later.id]
            if answer is None:
                send(later)
            elif answer.failure is not None:
                raise Violation(f"{later} has returned, but its repetition gets {answer.failure}")

        for later in self.delivered.values():
            self.count("old transfer repeated")
            send(later)

    def probe(self, id: object) -> None:
        self.request(id, KEYS[0], "deposit", has_id=True, amount=1, seconds=0.0)

    def give_up(self) -> None:
        """The fronts forget their calls, too. Only deferred calls and timers go on."""
        super().give_up()
        for front in [*self.fronts.values()]:
            front.crash()

    def is_served(self, apart: tuple[str, ...]) -> bool:
        self.retry_failed(apart)
        if self.waiting or self.history.has_open_calls(self.now + SOON_SECONDS):
            return False
        if not all(front.is_idle for node, front in self.fronts.items() if node not in apart):
            return False
        hosts = [self.hosts.get(node) for node in self.record.members if node not in apart]
        return not self.travelling and all(host and self._is_done(host.copy) for host in hosts)

    def _is_done(self, copy: ShardCopy) -> bool:
        return not copy.commands.waiting and copy.table.laters == len(self.history.timers)
