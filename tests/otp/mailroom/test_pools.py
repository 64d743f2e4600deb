"""Which worker of a pool gets a call, and what its callers see."""

from __future__ import annotations

from random import Random

import pytest

import otp
from otp.core.codec import dump, encode
from otp.core.messages import KILLED
from otp.core.protocol.frames import (
    CALL,
    CAPACITY,
    CAST,
    ERROR,
    PICKLE,
    REPLY,
    SYSTEM,
    Envelope,
    Failure,
    JoinPool,
    OpenPool,
)
from otp.mailroom.endpoint import Endpoint
from otp.mailroom.pools import WaitingCall, WorkerPool
from tests.otp.mailroom.router_room import CLIENT, Room, failures, taken


class PoolRoom(Room):
    """A pool with two workers."""

    def __init__(self, queue_max: int = 2, hash_by: str = "") -> None:
        super().__init__()
        self.options = OpenPool("thumbs", 2, queue_max, hash_by)
        self.router.change_node_addresses(["thumbs"], remove=False)
        self.router.open_pool(self.options)
        self.caller = self.client()
        self.workers = [self.start(0), self.start(1)]

    def start(self, number: int, serial: int = 0) -> Endpoint:
        worker = self.worker(f"<c.{serial or number}@a>")
        self.router.join_pool(JoinPool(worker.process, "thumbs", number))
        return worker

    def call(self, *refs: int, **fields: object) -> None:
        for ref in refs:
            self.send(self.caller, CALL, "thumbs", ref=ref, **fields)

    def taken(self) -> list[list[int]]:
        """The new calls of each worker."""
        return [[envelope.ref for envelope in taken(worker)] for worker in self.workers]


@pytest.fixture
def room() -> PoolRoom:
    return PoolRoom()


@pytest.mark.parametrize("answer", [REPLY, ERROR])
def test_a_free_worker_gets_the_next_call(room: PoolRoom, answer: int) -> None:
    room.call(1, 2, 3, 4)
    assert room.taken() == [[1], [2]]
    room.send(room.workers[1], answer, CLIENT, ref=2)
    assert room.taken() == [[], [3]]
    room.send(room.workers[1], answer, CLIENT, ref=3)
    assert room.taken() == [[], [4]]
    assert [envelope.ref for envelope in taken(room.caller)] == [2, 3]


def test_a_crash_costs_one_call(room: PoolRoom) -> None:
    room.call(1, 2, 3)
    room.taken()
    room.router.detach(room.workers[0].process, KILLED)
    assert failures(room.caller) == [(1, Failure("serverdown", "killed", KILLED))]
    room.workers[0] = room.start(0, serial=7)
    assert room.taken() == [[3], []]


def test_a_killed_worker_gets_no_calls(room: PoolRoom) -> None:
    """Its connection closes before the node reports the exit."""
    room.workers[0].close()
    room.call(1)
    room.send(room.caller, CAST, "thumbs")
    room.send(room.caller, CAST, "thumbs")
    assert [len(calls) for calls in room.taken()] == [0, 3]
    assert failures(room.caller) == []


def test_a_full_queue_refuses_calls(room: PoolRoom) -> None:
    room.call(1, 2, 3, 4, 5)
    text = "2 calls waiting for a worker (queue_max)"
    assert failures(room.caller) == [(5, Failure("overloaded", text))]


def test_calls_that_have_timed_out_leave_room(room: PoolRoom) -> None:
    room.call(1, 2)
    room.call(3, 4, ttl=50)
    room.time += 0.1
    room.call(5, 6, 7)
    assert [ref for ref, _ in failures(room.caller)] == [7]


def test_nobody_works_for_a_caller_that_has_timed_out(room: PoolRoom) -> None:
    room.call(1, 2, ttl=50)
    room.call(3, ttl=50)
    room.call(4)
    room.taken()
    room.time += 0.1
    room.send(room.workers[0], REPLY, CLIENT, ref=1)  # too late, but the worker is free
    assert room.taken() == [[4], []]
    room.call(5, 6, ttl=50)
    room.time += 0.1
    list(room.router.sweep())
    taken(room.caller)
    room.call(7, 8)  # the queue has room again
    assert failures(room.caller) == []


def test_a_worker_that_still_works_for_a_lost_caller_is_not_free(room: PoolRoom) -> None:
    room.call(1, ttl=50)
    room.call(2)
    room.time += 0.1
    list(room.router.sweep())
    room.taken()
    room.call(3)
    assert room.taken() == [[], []]
    room.send(room.workers[0], REPLY, CLIENT, ref=1)
    assert room.taken() == [[3], []]


def test_the_only_worker_gets_calls_to_the_pool_and_to_itself_in_order(room: PoolRoom) -> None:
    worker = room.worker("<c.7@a>")
    worker.capacity = 1
    room.router.open_pool(OpenPool("single", 1, 1))
    room.router.join_pool(JoinPool(worker.process, "single", 0))

    for ref, to in enumerate([worker.process, "single", worker.process], 1):
        room.send(room.caller, CALL, to, ref=ref)

    assert [call.ref for call in taken(worker)] == [1, 2, 3]


def test_a_worker_that_shuts_down_gets_no_more_calls(room: PoolRoom) -> None:
    room.call(1)
    room.router.join_pool(JoinPool(room.workers[0].process, "thumbs", 0, leaves=True))
    room.call(2, 3)
    assert room.taken() == [[1, 0], [2]], "after its last call, it is told to exit"
    room.send(room.workers[0], REPLY, CLIENT, ref=1)
    assert room.taken() == [[], []]


def test_calls_wait_for_the_first_worker_and_fail_when_the_pool_is_closed() -> None:
    room = Room()
    room.router.open_pool(OpenPool("thumbs", 1, 10))
    caller = room.client()
    room.send(caller, CALL, "thumbs@a", ref=1)
    assert taken(caller) == []
    room.router.change_node_addresses(["thumbs"], remove=True)
    room.send(caller, CALL, "thumbs", ref=2)
    assert failures(caller) == [
        (1, Failure("noproc", "thumbs@a")),
        (2, Failure("noproc", "thumbs")),
    ]


def test_casts_go_to_the_workers_in_turn(room: PoolRoom) -> None:
    for ref in (1, 2, 3, 4):
        room.send(room.caller, CAST, "thumbs", ref=ref)
    assert room.taken() == [[1, 3], [2, 4]]


def by_customer(customer: object) -> dict[str, object]:
    return {"body": encode({"type": "Get", "customer": customer})}


def test_calls_with_one_key_go_to_one_worker() -> None:
    room = PoolRoom(queue_max=10, hash_by="customer")
    room.call(1, **by_customer("ann"))
    (first,) = [number for number, refs in enumerate(room.taken()) if refs]
    room.call(2, 3, **by_customer("ann"))
    assert room.taken() == [[], []]
    for ref in (1, 2):
        room.send(room.workers[first], REPLY, CLIENT, ref=ref)
        assert room.taken()[first] == [ref + 1]


def test_waiting_calls_move_to_the_workers_of_a_larger_pool() -> None:
    room = PoolRoom(queue_max=100, hash_by="customer")
    for ref in range(40):
        room.call(ref, **by_customer(ref))
    done = [ref for refs in room.taken() for ref in refs]
    for worker, ref in zip(room.workers, done, strict=True):
        room.send(worker, REPLY, CLIENT, ref=ref)
    room.router.open_pool(OpenPool("thumbs", 3, 100, "customer"))
    room.workers.append(room.start(2))
    while any(new := room.taken()):
        for worker, refs in zip(room.workers, new, strict=True):
            for ref in refs:
                done.append(ref)
                room.send(worker, REPLY, CLIENT, ref=ref)
    assert sorted(done) == list(range(40))


@pytest.mark.parametrize("fields", [{"body": encode({"type": "Get"})}, {"codec": PICKLE}])
def test_a_call_without_the_key_is_refused(fields: dict[str, object]) -> None:
    room = PoolRoom(hash_by="customer")
    caller = room.worker("<c.8@a>")
    room.send(caller, CALL, "thumbs", ref=1, **fields)
    ((ref, failure),) = failures(caller)
    assert (ref, failure.kind) == (1, "undecodable")
    assert "by the field 'customer', which the request does not have" in failure.text


def test_a_cancelled_call_leaves_the_queue_or_is_told_to_its_worker(room: PoolRoom) -> None:
    room.call(1, 2, 3, 4)
    room.taken()
    for ref in (3, 2):
        room.send(room.caller, CAST, "thumbs", ref=ref, codec=SYSTEM)
    assert room.taken() == [[], [2]]
    room.send(room.workers[0], REPLY, CLIENT, ref=1)
    assert room.taken() == [[4], []]


class Score(otp.Request[int], frozen=True):
    customer: tuple[str, int]
    features: object = None


@pytest.mark.parametrize(
    "features", [range(3), [range(3), bytes(5_000_000)]], ids=["short", "long"]
)
def test_a_pickled_request_has_the_same_worker(features: object) -> None:
    for customer in range(8):
        chosen = []
        for request in (Score(("ann", customer)), Score(("ann", customer), features)):
            pool = WorkerPool(OpenPool("thumbs", 4, 1, "customer"))
            encoding, body = dump(request)
            envelope = Envelope(CALL, "thumbs", CLIENT, codec=encoding, body=body)
            assert pool.add(WaitingCall(envelope, b"", 1.0), 0.0) is None
            chosen += pool._queues
        assert encoding == PICKLE and chosen[0] == chosen[1]


def _random_calls(seed: int) -> list[object]:
    """Returns who gets which call, among workers that answer, stream and change their capacity."""
    random = Random(seed)
    room = PoolRoom(queue_max=seed % 4)
    running: list[tuple[Endpoint, int]] = []
    seen: list[object] = []
    for ref in range(1, 100):
        step, worker = random.random(), random.choice(room.workers)
        if step < 0.4:
            room.call(ref)
        elif step < 0.9 and running:
            worker, answered = running.pop(random.randrange(len(running)))
            room.send(worker, REPLY, CLIENT, ref=answered)
        elif step >= 0.9:
            room.send(worker, CAPACITY, "", ref=random.randint(1, 3), ttl=random.randint(0, 1))
        new = room.taken()
        running += [(one, r) for one, refs in zip(room.workers, new, strict=True) for r in refs]
        seen.append((new, [(answer.kind, answer.ref) for answer in taken(room.caller)]))
    return seen


@pytest.mark.parametrize("seed", range(8))
def test_skipping_the_queue_changes_no_choice(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    skipping = _random_calls(seed)
    monkeypatch.setattr(WorkerPool, "start_at_once", lambda *_: None)
    assert _random_calls(seed) == skipping


def test_a_call_for_an_idle_worker_skips_the_queue(
    room: PoolRoom, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(WorkerPool, "add")
    room.call(1, 2)
    assert room.taken() == [[1], [2]]
