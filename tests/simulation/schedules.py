"""Directed schedules: the shortest sequences in which one broken rule breaks a guarantee.

Random runs rarely contain them. `W` is the first writer, and `A` to `D` are its followers; `OTHERS`
have no copy. The correct rules pass every schedule.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ballot.election.messages import CreateElection, OpenElection
from ballot.requests import GetOutcome
from otp.replication import local_copy
from otp.replication.events import (
    ChangeMembers,
    CheckFollowers,
    CopyDown,
    HandOverTo,
    TakeOverNow,
    Tick,
    Trim,
)
from otp.replication.messages import (
    Ack,
    Adopt,
    AnyCopyMessage,
    Append,
    CopyMessage,
    Gap,
    HandOver,
    Join,
    Prepare,
    Promise,
    Record,
    Trimmed,
    WriterHeartbeat,
)
from tests.ballot import samples
from tests.simulation.history import Violation
from tests.simulation.runs import Change, ballot, changed, command
from tests.simulation.world import CALM, KEY, MEMBERS, NODES, Attempt, Host, Shape, World, brief

W, A, B, C, D = MEMBERS
OTHERS = [node for node in NODES if node not in MEMBERS]
NEW = OTHERS[0]
LATER_SECONDS = 1.0  # longer than the pause before a message is repeated
SOON_SECONDS = 0.03  # what happens within this time happens at once; other timers never end


class OffScript(Exception):
    """The schedule does not fit the protocol any more: correct the schedule."""


class Bench(World):
    """A world in which only the schedule delivers messages and runs timers."""

    def __init__(self, copies: int) -> None:
        self.in_flight: list[tuple[str, str, AnyCopyMessage]] = []
        self.soon: list[Callable[[], None]] = []
        self.writers_die_early = False
        super().__init__(0, Shape(copies), tracing=True)
        self.conditions = CALM
        self.settle()

    # --- events that happen by themselves in a `World` ------------------------------------------

    def after(self, delay: float, action: Callable[[], None]) -> None:
        if delay <= SOON_SECONDS:
            self.soon.append(action)

    def settle(self) -> None:
        while self.soon:
            self.soon.pop(0)()

    def loses_sent_entry(self) -> bool:
        return self.writers_die_early

    def watch(self, host: Host, node: str) -> None:
        pass

    def send(self, source: str, to: str, message: AnyCopyMessage) -> None:
        self.in_flight.append((source, to, message))

    # --- steps of a schedule -------------------------------------------------------------------

    def give(self, message: AnyCopyMessage, to: Host | str) -> None:
        """Delivers a message: the first time, again, or late."""
        host = self.hosts[to] if isinstance(to, str) else to
        self.log(f"{message.node} -> {host.name} {brief(message)}")
        host.arrive(message)
        self.settle()

    def last(self, kind: type[CopyMessage], source: str, to: str) -> AnyCopyMessage:
        """Returns the last message of a type from one node to another."""
        for one, other, message in reversed(self.in_flight):
            if (one, other) == (source, to) and type(message) is kind:
                return message
        raise OffScript(f"no {kind.__name__} from {source} to {to}")

    def flow(self, *nodes: str, only: tuple[type, ...] = (CopyMessage,)) -> None:
        """Delivers all messages between these nodes, until there are none."""
        while here := [
            item
            for item in self.in_flight
            if {item[0], item[1]} <= {*nodes} and isinstance(item[2], only)
        ]:
            self.in_flight = [item for item in self.in_flight if item not in here]
            for _, to, message in here:
                if to in self.hosts:
                    self.give(message, to)

    def tick(self, *nodes: str) -> None:
        """Advances the clock and runs the timers of these nodes."""
        self.now += LATER_SECONDS
        for node in sorted({*nodes} & {*self.hosts}):
            self.hosts[node].arrive(Tick())
        self.settle()

    def ask(self, request: Any, to: Host | str) -> None:
        """Sends a request of a client to one copy."""
        host = self.hosts[to] if isinstance(to, str) else to
        id = getattr(request, "command_id", object())
        self.history.called(id, next(self.moments), reads=isinstance(request, GetOutcome))
        host.arrive(Attempt(self, id, request))
        self.settle()

    def vote(self, *voters: str, to: Host | str = W) -> None:
        """Each ballot becomes an entry. `a` votes with the number 10."""
        for voter in voters:
            self.ask(ballot(10 + ord(voter) - ord("a"), voter), to)

    def append_to(self, follower: str, writer: str = W) -> Ack:
        """Delivers the writer's last entries to a follower. Its reply stays in flight."""
        self.give(self.last(Append, writer, follower), follower)
        reply = self.last(Ack, follower, writer)
        assert isinstance(reply, Ack)
        return reply

    def sync(self, *followers: str, writer: str = W) -> None:
        for follower in followers:
            self.give(self.append_to(follower, writer), writer)

    def restart(self, *nodes: str, wiped: bool = False) -> None:
        """Restarts processes, also after the loss of the RAM. All messages are lost."""
        self.in_flight.clear()
        for node in nodes:
            self.hosts.pop(node).alive = False
            if wiped:
                del self.stores[node]
            self.start(node)
        self.settle()

    def change_members(self, *members: str) -> None:
        """Asks the writer for other followers. The new copies start, and ask it for the log."""
        self.hosts[W].arrive(ChangeMembers(members, self.record.ring_version))
        self.settle()

    def trim(self, node: str, upto: int) -> None:
        self.hosts[node].arrive(Trim(upto))
        self.settle()

    def trimmed_for(self, follower: str, writer: str = W) -> AnyCopyMessage:
        """Returns the writer's `Trimmed` for a follower that has missed entries."""
        self.tick(writer)
        self.give(self.last(Append, writer, follower), follower)
        self.give(self.last(Gap, follower, writer), writer)
        return self.last(Trimmed, writer, follower)

    def take_over(self, node: str, *reachable: str, known: Record | None = None) -> None:
        """Makes a follower the writer. It reaches only these copies. `known` is an old record."""
        self.in_flight.clear()
        self.hosts[node].copy._take_over(TakeOverNow(known or self.record))
        self.hosts[node].arrive(None)
        self.settle()
        self.flow(node, *reachable)


def play(schedule: Callable[[Bench], None], changes: tuple[Change, ...] = ()) -> None:
    """Plays one schedule on a new election. Raises `Violation`."""
    with changed(*changes):
        bench = Bench(COPIES.get(schedule, 5))
        for _ in range(2):
            bench.tick(*MEMBERS)
            bench.flow(*MEMBERS)
        bench.ask(command(CreateElection, 1, definition=samples.definition()), W)
        bench.flow(*MEMBERS)
        if schedule not in SEALED:
            bench.ask(command(OpenElection, 2), W)
            bench.flow(*MEMBERS)
        for _ in range(2):
            bench.tick(W)
            bench.flow(*MEMBERS)
        if {store.state().commit for store in bench.stores.values()} != {len(bench.history)}:
            raise OffScript("the copies are not equal at the start")
        schedule(bench)


# --- the schedules -----------------------------------------------------------------------------


def two_promises(bench: Bench) -> None:
    bench.vote("a")
    bench.sync(A, B)
    bench.take_over(C, D)
    bench.flow(C, D, B)


def unsaved_entry(bench: Bench) -> None:
    """`W` loses an entry that it has sent. It gets it back, and is not taken for an old folder."""
    before = len(bench.history.events)
    bench.writers_die_early = True
    bench.vote("a")
    bench.writers_die_early = False
    sent = bench.append_to(A).upto
    bench.start_missing(W)
    assert bench.stores[W].state().last.position == sent - 1
    bench.take_over(A, W, B)
    bench.hosts[A].arrive(CheckFollowers())
    bench.vote("a", to=A)
    bench.flow(W, A, B)
    assert bench.stores[W].entries == bench.stores[A].entries
    assert len(bench.history.events) == before + 1


def repeated_hand_over(bench: Bench) -> None:
    """The next process of `A` must not write a second barrier in the epoch that `A` was given."""
    bench.hosts[W].arrive(HandOverTo(A))
    bench.settle()
    hand_over = bench.last(HandOver, W, A)
    bench.writers_die_early = True
    bench.give(hand_over, A)
    bench.writers_die_early = False
    bench.append_to(B, A)
    bench.start_missing(A)
    bench.restart(A)
    bench.give(hand_over, A)
    bench.flow(A, B)


def one_follower(bench: Bench) -> None:
    bench.vote("a")
    bench.sync(A)
    bench.take_over(B, C, D)


def longest_log(bench: Bench) -> None:
    for voter in "abc":  # only A gets them: nobody knows whether they are committed
        bench.vote(voter)
        bench.append_to(A)
    bench.take_over(B, C, D)
    bench.vote("d", to=B)
    bench.flow(B, C, D)
    bench.take_over(C, A, D)


def old_entry_counted(bench: Bench) -> None:
    """Figure 8 of the Raft paper."""
    with changed(Change(local_copy, "CHUNK_ENTRIES_MAX", 1)):
        bench.vote("a")
        bench.append_to(A)
        bench.take_over(D)
        bench.flow(D, B, C, only=(Prepare, Promise))  # nobody else gets the first entry of D
        bench.take_over(A)
        bench.flow(A, B, C, only=(Prepare, Promise))
        for follower in (B, C):  # the ballot arrives there, but no entry of the new epoch
            bench.give(bench.last(Append, A, follower), follower)
            bench.give(bench.last(Gap, follower, A), A)
            bench.sync(follower, writer=A)
        bench.take_over(D, B, C)


def old_acknowledgement(bench: Bench) -> None:
    for voter in "abc":
        bench.vote(voter)
        late = bench.append_to(A)
    bench.take_over(B, C, D)
    bench.restart(W)
    bench.take_over(W, C, D)
    bench.vote("d")
    bench.sync(C)
    bench.give(late, W)
    bench.take_over(B, A, D)


def new_member_counted(bench: Bench) -> None:
    bench.change_members(W, A, B, C, NEW)
    bench.store_down = True  # so that the new epoch has to wait
    bench.flow(W, NEW)
    bench.vote("a")
    bench.sync(A, NEW)
    bench.store_down = False
    bench.take_over(B, C, D)


def former_members_deleted(bench: Bench) -> None:
    """While a record is pending, only the former members surely hold the log."""
    bench.change_members(W, A, *OTHERS)
    bench.flow(W, *OTHERS, only=(Join, Adopt, Ack))
    if bench.record.status != "pending":
        raise OffScript("the new epoch is complete too early")
    bench.flow(W, B, C, D)


def old_record(bench: Bench) -> None:
    """B knows the record from before its activation. The epoch is still the same."""
    bench.change_members(W, A, *OTHERS)
    bench.flow(W, *OTHERS, only=(Join, Adopt, Ack))
    known = bench.record
    bench.flow(W, *OTHERS)
    bench.tick(W)  # it has waited for A
    if known.status != "pending" or bench.record.status != "active":
        raise OffScript(f"the record is {bench.record}")
    bench.vote("a")
    bench.flow(W, *OTHERS)
    bench.take_over(B, C, D, known=known)
    bench.tick(B)  # it waits a moment for all followers


def blank_copy_promises(bench: Bench) -> None:
    bench.vote("a")
    bench.sync(A, B)
    bench.restart(A, wiped=True)
    bench.take_over(C, A, D)
    bench.tick(A)
    bench.flow(C, A, D)


def blank_copy_appends(bench: Bench) -> None:
    bench.vote("a")
    bench.sync(A, B)
    last = bench.stores[W].state().last
    question = Append(KEY, bench.record.epoch, W, last, (), 0)
    bench.restart(A, wiped=True)
    bench.give(question, A)
    bench.take_over(C, A, D)


def message_for_the_lost_copy(bench: Bench) -> None:
    bench.restart(A, wiped=True)
    bench.give(bench.last(Join, A, W), W)
    late = bench.last(Adopt, W, A)
    bench.flow(W, A)
    bench.vote("a")
    bench.sync(A, B)
    bench.restart(A, wiped=True)
    bench.give(late, A)
    bench.take_over(C, A, D)


def stale_writer(bench: Bench) -> None:
    bench.take_over(A, B, C)
    bench.vote("b", to=A)
    bench.flow(A, B, C)
    bench.vote("a")
    for follower in (B, C):
        bench.give(bench.last(Append, W, follower), follower)


def late_duplicate(bench: Bench) -> None:
    bench.vote("a")
    first = bench.last(Append, W, A)
    bench.sync(A, B)
    bench.vote("b")
    bench.sync(A, B)
    bench.give(first, A)
    bench.take_over(C, A, D)


def dead_tail_acknowledged(bench: Bench) -> None:
    """A has entries of an older writer. It may acknowledge only what the new writer has, too."""
    common = bench.stores[W].state().last
    for voter in "ab":
        bench.vote(voter)
        bench.append_to(A)
    bench.take_over(B, C, D)
    bench.vote("c", to=B)
    bench.sync(C, writer=B)
    bench.give(Append(KEY, bench.record.epoch, B, common, (), 0), A)
    bench.give(bench.last(Ack, A, B), B)
    bench.restart(W)
    bench.take_over(D, A, W)


def dead_tail_shown(bench: Bench) -> None:
    bench.vote("a")
    bench.append_to(A)
    bench.take_over(B, C, D)
    bench.give(WriterHeartbeat(KEY, bench.record.epoch, B, 0, len(bench.history)), A)


def stale_refusal(bench: Bench) -> None:
    """The old writer has missed the opening of the election."""
    bench.take_over(A, B, C)
    bench.ask(command(OpenElection, 2), A)
    bench.flow(A, B, C)
    bench.vote("a")


def stale_read(bench: Bench) -> None:
    bench.take_over(A, B, C)
    bench.vote("a", to=A)
    bench.flow(A, B, C)
    bench.ask(GetOutcome(KEY), W)


def isolated_follower(bench: Bench) -> None:
    """A reaches only the record store. It must not replace a writer that all others can reach."""
    epoch = bench.record.epoch
    bench.hosts[A].arrive(CopyDown(W))
    for _ in range(3):
        bench.tick(A)
    if bench.record.epoch != epoch:
        raise Violation("an isolated follower has replaced the writer")


def forgotten_promise(bench: Bench) -> None:
    """The copy with the best log loses it between its promise and the fetch."""
    bench.vote("a")
    bench.sync(A, B)
    bench.take_over(C)
    bench.flow(C, A, D, only=(Prepare, Promise))
    bench.restart(A, wiped=True)
    bench.tick(C)
    bench.flow(C, A, D)
    if bench.hosts[C].serving:
        raise Violation("a lost promise was counted")
    bench.tick(C)
    bench.flow(C, B, D)
    if not bench.hosts[C].serving:
        raise OffScript(f"{C} is in phase {bench.hosts[C].copy.machine.phase}")


def writer_of_three_alone(bench: Bench) -> None:
    bench.vote("a")
    bench.take_over(A, B)


def one_promise_of_three(bench: Bench) -> None:
    bench.vote("a")
    bench.sync(A)
    bench.take_over(B)
    bench.tick(B)
    bench.flow(B, A)


def single_copy_votes(bench: Bench) -> None:
    """The answer leaves within the step, so the order of its effects decides."""
    bench.vote("a")


def grow_to_three(bench: Bench) -> None:
    bench.change_members(W, A, B)
    for _ in range(2):
        bench.flow(W, A, B)
        bench.tick(W)
    if (bench.record.status, bench.record.members) != ("active", (W, A, B)):
        raise OffScript(f"the record is {bench.record}")


def grown_writer_alone(bench: Bench) -> None:
    grow_to_three(bench)
    bench.vote("a")
    bench.take_over(A, B)


def growth_fails(bench: Bench) -> None:
    """The followers of a single copy are gone before they count. It must serve alone again."""
    bench.change_members(W, A, B)
    bench.flow(W, A, B, only=(Join, Adopt, Ack))
    if bench.record.status != "pending":
        raise OffScript("the new epoch is complete too early")
    bench.restart(W)
    if not bench.hosts[W].serving:
        raise Violation("a single copy waits for followers that never had its log")


def uncommitted_start(bench: Bench) -> None:
    bench.vote("a")
    bench.append_to(A)
    bench.trim(A, bench.stores[A].state().last.position)


def late_trimmed(bench: Bench) -> None:
    """A has acknowledged a ballot after the start that a late `Trimmed` names."""
    bench.vote("a")
    bench.sync(B, C)
    bench.trim(W, len(bench.history))
    late = bench.trimmed_for(A)
    bench.give(late, A)
    bench.vote("b")
    bench.sync(A, B)
    bench.give(late, A)
    bench.take_over(C, A, D)


def dead_tail_after_the_start(bench: Bench) -> None:
    """A has three entries of an older writer. The log of the new one begins at the first."""
    for voter in "abc":
        bench.vote(voter)
        bench.append_to(A)
    bench.take_over(B, C, D)
    bench.trim(B, len(bench.history))
    bench.give(bench.trimmed_for(A, writer=B), A)
    if bench.stores[A].state().first != bench.stores[B].state().first:
        raise OffScript(f"{A} has {bench.stores[A].state()}")


def blank_copy_begins_later(bench: Bench) -> None:
    bench.trim(W, len(bench.history))
    bench.vote("a")
    bench.sync(A, B)
    bench.restart(A, wiped=True)
    bench.give(bench.last(Join, A, W), W)
    bench.give(bench.last(Trimmed, W, A), A)
    bench.take_over(C, A, D)


def best_log_begins_later(bench: Bench) -> None:
    """The new writer lacks the start of the best log, and also the ballot after it."""
    for voter in "ab":
        bench.vote(voter)
        bench.sync(A, B)
    bench.trim(A, len(bench.history) - 1)
    bench.take_over(C, A, D)
    if not bench.hosts[C].serving or bench.stores[C].state().first.position == 0:
        raise OffScript(f"{C} has {bench.stores[C].state()}")


Schedule = Callable[[Bench], None]

SEALED: tuple[Schedule, ...] = (stale_refusal,)
"""Schedules that begin before the election is open."""

COPIES: dict[Schedule, int] = {
    writer_of_three_alone: 3,
    one_promise_of_three: 3,
    single_copy_votes: 1,
    grown_writer_alone: 1,
    growth_fails: 1,
}
"""Schedules that begin with fewer than five copies."""

KILLERS: dict[str, Schedule] = {
    "two promises are enough (R4)": two_promises,
    "one follower is enough (R1)": one_follower,
    "the barrier is sent before it is saved (R1)": repeated_hand_over,
    "no pre-vote (R2)": isolated_follower,
    "the longest log is the best (R4)": longest_log,
    "old entries count without a barrier (R5)": old_entry_counted,
    "counts acknowledgements of older epochs (R6)": old_acknowledgement,
    "counts new members too early (R9)": new_member_counted,
    "deletes former copies too early (R7)": former_members_deleted,
    "the record is compared by its epoch alone (R2)": old_record,
    "a take-over starts from an old record (R2)": old_record,
    "accepts messages of older epochs (R3)": stale_writer,
    "every message replaces the end of the log (R6)": late_duplicate,
    "acknowledges entries of an older writer (R6)": dead_tail_acknowledged,
    "commits entries that differ from the writer's (R11)": dead_tail_shown,
    "any message makes a joining copy a voter (R8)": blank_copy_appends,
    "a message for the lost copy fills the new one (R8)": message_for_the_lost_copy,
    "a copy without a log promises (R8)": blank_copy_promises,
    "a refusal is not confirmed (R12)": stale_refusal,
    "a read is not confirmed (R12)": stale_read,
    "the writer of three copies needs no follower (R1)": writer_of_three_alone,
    "one promise of three is enough (R4)": one_promise_of_three,
    "a single copy commits before it saves (R1)": single_copy_votes,
    "the quorum stays that of the former members (R9)": grown_writer_alone,
    "growing from one copy is a recovery (R16)": growth_fails,
    "drops entries that are not committed (R17)": uncommitted_start,
    "drops a log that has the start (R17)": late_trimmed,
    "keeps an end that differs from the start (R17)": dead_tail_after_the_start,
    "the start makes a joining copy a voter (R17)": blank_copy_begins_later,
    "a new writer takes the start for the whole log (R17)": best_log_begins_later,
}
"""The schedule that detects each broken rule, unless random runs find it soon."""
