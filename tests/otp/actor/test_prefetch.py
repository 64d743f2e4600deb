"""Streams that run ahead of their readers."""

import asyncio
import threading
import time

import pytest

import otp
from otp.actor.prefetch import BATCH_BYTES_MAX
from otp.core import codec
from otp.core.frames import MSGPACK, PICKLE
from otp.testing import eventually
from otp.worker.streams import load_batch


class Rows(otp.Actor):
    def __init__(self, **settings):
        vars(self).update(settings)
        self.made = 0
        self.closed = False

    def state(self):
        return self.made, self.closed

    @otp.method(prefetch=20)
    def rows(self, count, size=0, then=""):
        row = [0, bytes(size)]
        try:
            for row[0] in range(count):
                self.made += 1
                yield row
            if then == "raise":
                raise KeyError("late")
            if then == "lock":
                yield threading.Lock()
            while then == "wait" and not self.otp.cancelled:
                time.sleep(0.01)  # noqa: TID251 - a `def` has to poll
        finally:
            self.closed = True

    @otp.method(prefetch=20)
    def burst(self, gate):
        yield from range(3)
        gate.wait()
        yield 3


class AsyncRows(Rows):
    @otp.method(prefetch=20)
    async def rows(self, count, size=0, then=""):
        try:
            for row in super().rows(count, size, then.replace("wait", "")):
                yield row
            if then == "wait":
                await asyncio.Event().wait()
        finally:
            self.closed = True


kinds = pytest.mark.parametrize("cls", [Rows, AsyncRows])


@kinds
def test_items_keep_their_values_and_come_before_an_error(one, cls):
    _, actor = one(cls)
    for count, size in (0, 0), (205, 0), (3, 2 * BATCH_BYTES_MAX):
        assert list(actor.rows(count, size)) == [[n, bytes(size)] for n in range(count)]
    for then, error in ("raise", KeyError), ("lock", TypeError):
        stream = actor.rows(25, then=then)
        assert [next(stream)[0] for _ in range(25)] == list(range(25))
        with pytest.raises(error):
            next(stream)


@kinds
@pytest.mark.parametrize(("size", "most"), [(0, 21), (BATCH_BYTES_MAX // 2, 3)])
def test_a_stream_runs_ahead_within_its_limits(one, cls, size, most):
    _, actor = one(cls)
    stream = actor.rows(1000, size)
    next(stream)
    assert actor.state()[0] <= most
    assert any(actor.state()[0] > row[0] + 1 for row in stream)
    stream.close()
    eventually(lambda: actor.state()[1])


@kinds
def test_ready_items_arrive_while_the_generator_blocks(one, cls, gate):
    _, actor = one(cls)
    stream = actor.burst(gate)
    assert [next(stream) for _ in range(3)] == [0, 1, 2]
    gate.open()
    assert list(stream) == [3]


@kinds
def test_closing_ends_a_step_that_runs_ahead(one, cls):
    node, actor = one(cls)
    stream = actor.rows(1, then="wait")
    next(stream)
    stream.close()
    eventually(lambda: node.ref(cls, "shop", timeout=20).state()[1])


@pytest.mark.long
def test_stream_timeout_spares_a_slow_reader_but_not_an_absent_one(one):
    _, actor = one(Rows, stream_timeout=1)
    stream = actor.rows(1000)
    for _ in range(22):
        next(stream)
        time.sleep(0.08)  # noqa: TID251 - the slow reader
    eventually(lambda: actor.state()[1])
    with pytest.raises(otp.StreamClosed):
        list(stream)


def test_an_untrusted_batch_cannot_carry_a_pickle():
    with pytest.raises(ValueError, match="refused"):
        load_batch(MSGPACK, codec.encode([(PICKLE, b"N.")]))


def test_prefetch_needs_a_generator_and_a_count():
    with pytest.raises(TypeError, match="not a generator"):
        otp.method(prefetch=5)(lambda self: [])
    with pytest.raises(ValueError, match="prefetch"):
        otp.method(prefetch=True)
