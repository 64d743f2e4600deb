"""Streams that run ahead of their readers."""

import asyncio
import threading
import time

import pytest

import otp
from otp.actor.prefetch import BATCH_BYTES_MAX, LINGER_SECONDS
from otp.core import codec
from otp.core.messages import NEXT
from otp.core.protocol.frames import CALL, MSGPACK, PICKLE, Envelope
from otp.mailroom.stream_reads import is_read
from otp.testing import eventually
from otp.worker.streams import load_batch, step_body

pytestmark = pytest.mark.usefixtures("module_node")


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

    @otp.method(prefetch=5)
    async def slow(self, count, gate, then=""):
        for number in range(count):
            await asyncio.sleep(2 * LINGER_SECONDS)  # noqa: TID251 - a slow step
            self.made += 1
            gate.report()
            yield number
        if then == "wait":
            await asyncio.Event().wait()
        if then == "raise":
            raise KeyError("late")
        if then == "stop":
            raise otp.Stop
        if then == "exit":
            raise SystemExit


kinds = pytest.mark.parametrize("cls", [Rows, AsyncRows])


@pytest.mark.long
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
def test_a_slow_generator_that_awaits_runs_ahead_to_its_limit(one, gate):
    _, actor = one(AsyncRows)
    stream = actor.slow(30, gate)
    assert next(stream) == 0
    gate.arrived(6)
    assert actor.state()[0] == 6
    assert list(stream) == list(range(1, 30))


@pytest.mark.parametrize(
    ("settings", "then", "made", "error"),
    [
        ({}, "", 4, StopIteration),
        ({}, "raise", 4, KeyError),
        ({}, "stop", 4, otp.ServerDown),
        ({}, "exit", 4, otp.ServerDown),
        ({"refuses": ()}, "raise", 2, otp.ServerDown),
        pytest.param({"call_timeout": 2}, "wait", 4, otp.CallTimeout, marks=pytest.mark.long),
    ],
)
def test_held_items_arrive_before_the_end(one, gate, settings, then, made, error):
    _, actor = one(AsyncRows, **settings)
    stream = actor.slow(4, gate, then)
    assert next(stream) == 0
    gate.arrived(made)
    assert actor.state()[0] == made
    assert [next(stream) for _ in range(3)] == [1, 2, 3]
    with pytest.raises(error):
        next(stream)


@pytest.mark.parametrize("stream", [-1, -200, -(2**40)])
def test_the_mailroom_recognizes_the_read_of_a_batch(stream):
    assert is_read(Envelope(CALL, "actor", "reader", 1, body=step_body(NEXT, stream)))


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
