"""The router counts each call once, and tells a stuck worker from a slow or an idle one."""

from __future__ import annotations

import pytest

from otp.core.messages import KILLED
from otp.core.protocol.frames import CALL, CAST, ERROR, REPLY, STALLED, SYSTEM, JoinPool, OpenPool
from otp.core.requests import CALL_BUCKETS
from otp.mailroom.stats import meters
from tests.otp.mailroom.router_room import Room, taken
from tests.otp.mailroom.test_stream_reads import ACTOR, READ

SERIES = "shop/model"
HOUR = 3600


class Model(Room):
    """One metered worker and its caller. A `capacity` makes the worker an actor."""

    def __init__(self, capacity=None, *, pool=False):
        super().__init__()
        self.caller = self.worker("<c.9@a>")
        self.server = self.metered(ACTOR)
        self.server.capacity = capacity
        self.to = "model" if pool else ACTOR
        if pool:
            self.router.open_pool(OpenPool("model", 1, 2, series=SERIES))
            self.router.join_pool(JoinPool(ACTOR, "model", 0))

    def metered(self, pid, series=SERIES):
        worker = self.worker(pid)
        self.router.meters.attach(worker, series)
        return worker

    def call(self, ref, timeout=1, to=None, **fields):
        self.time += 1e-5
        self.send(self.caller, CALL, to or self.to, ref=ref, ttl=timeout * 1000, **fields)

    def reply(self, ref, kind=REPLY):
        self.send(self.server, kind, self.caller.process, ref=ref)

    def wait(self, seconds, *, says_stalled=None):
        for _ in range(seconds):
            self.time += 1
            list(self.router.sweep())
            for one in taken(self.server) if says_stalled is not None else ():
                if one.kind == STALLED:
                    self.send(self.server, STALLED, "", ref=one.ref, ttl=int(says_stalled))

    @property
    def stats(self):
        [stats] = self.router.meters.stats()
        return stats

    @property
    def stalled(self):
        return round(self.stats.stalled.get(ACTOR, 0))


def test_each_call_has_one_outcome_which_outlives_its_worker():
    model = Model()
    for ref, timeout in enumerate([9, 9, 1, 9, 9]):
        model.call(ref, timeout)
    model.call(7, codec=SYSTEM)
    model.send(model.caller, CAST, ACTOR)
    model.reply(0)
    model.reply(1, ERROR)
    model.time += 2
    model.send(model.caller, CAST, ACTOR, ref=3, codec=SYSTEM)
    for ref in (0, 2, 3):
        model.reply(ref)
    model.send(model.metered("<c.2@a>"), REPLY, model.caller.process, ref=4)
    assert (model.stats.open, round(model.stats.oldest)) == (1, 2)
    model.router.detach(ACTOR, KILLED)
    assert model.stats.outcomes == {"ok": 1, "error": 1, "abandoned": 2, "down": 1}
    assert (model.stats.open, round(model.stats.seconds)) == (0, 5)


def test_a_pool_counts_the_wait_and_the_calls_that_reach_no_worker():
    model = Model(pool=True)
    for ref, timeout in enumerate([9, 9, 1, 9]):
        model.call(ref, timeout)
    assert model.stats.open == 3
    model.wait(2)
    model.reply(0)
    model.reply(1)
    assert model.stats.outcomes == {"ok": 2, "error": 1, "abandoned": 1, "down": 0}
    assert model.stats.buckets[CALL_BUCKETS.index(2.5)] == 2


def test_the_rate_follows_the_last_seconds():
    model = Model()
    for ref in range(30):
        model.call(ref)
        model.reply(ref)
        model.wait(int(ref % 3 == 2))
    assert round(model.stats.per_second) == 3
    model.wait(meters.RATE_SWEEPS)
    assert model.stats.per_second == 0


def test_a_subscriber_is_counted_but_not_timed():
    model = Model(1)
    model.call(0, HOUR, body=READ)
    model.reply(0)
    model.call(1, HOUR, body=READ)
    assert (model.stats.outcomes["ok"], sum(model.stats.buckets)) == (1, 0)
    assert model.stats.open == 0


def test_the_series_of_former_children_are_bounded(monkeypatch):
    monkeypatch.setattr(meters, "UNUSED_SERIES_MAX", 2)
    model = Model()
    model.call(9)
    for n in range(5):
        job = model.metered(f"<c.1{n}@a>", f"shop/{n}")
        model.call(n, to=job.process)
        model.router.detach(job.process, KILLED)
    model.wait(1)
    assert [one.path for one in model.router.meters.stats()] == [SERIES, "shop/3", "shop/4"]


@pytest.mark.parametrize("capacity", [None, 1, 50])
def test_a_silent_worker_stays_stuck_after_its_caller_has_left(capacity):
    model = Model(capacity)
    model.call(0)
    model.call(1, HOUR)  # a patient caller in the queue is no excuse
    model.wait(40)
    assert model.stalled == 40
    model.reply(0)
    model.wait(20)
    assert not model.stalled


@pytest.mark.parametrize(
    ("capacity", "body", "stalled"), [(None, b"", 0), (50, b"", 0), (1, READ, 0), (50, READ, 20)]
)
def test_a_call_within_its_timeout_may_block_others(capacity, body, stalled):
    model = Model(capacity)
    model.call(0, HOUR, body=body)
    model.call(1)
    model.wait(20)
    assert model.stalled == stalled


def test_a_parked_call_does_not_hide_a_later_hang():
    model = Model()
    model.call(0, HOUR)
    model.call(1)
    model.reply(1)
    model.call(2)
    model.wait(20)
    assert model.stalled == 20


@pytest.mark.parametrize(("pool", "stalled"), [(False, 0), (True, 20)])
def test_only_the_worker_of_a_pool_has_to_answer_every_call(pool, stalled):
    model = Model(pool=pool)
    model.call(0)
    model.wait(20, says_stalled=False)
    assert model.stalled == stalled


def test_confirming_cancellations_is_no_progress():
    model = Model(1)
    for ref in range(10):
        model.call(ref)
        model.wait(2, says_stalled=True)
        model.reply(ref, ERROR)
    assert model.stalled == 20
    model.wait(1, says_stalled=False)
    assert not model.stalled


def test_a_shard_is_stuck_once_the_callers_behind_its_batch_have_left():
    model = Model()
    front = model.metered("<c.2@a>")
    front.member = "model/front"
    model.server.member = "model/0"
    model.call(0, 30, to=front.process, via="via:model:ada")
    model.call(1, 600)  # the batch
    model.call(2)  # the regular survey
    model.call(3, to=front.process, via="via:model:bob")
    model.wait(20)
    assert (model.stalled, model.stats.open) == (0, 1)
    model.wait(20)
    assert (model.stalled, sum(model.stats.outcomes.values())) == (40, 2)
