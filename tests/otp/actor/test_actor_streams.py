"""Generators of actors, read by handles."""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import signal

import pytest

import otp
from otp.testing import eventually
from tests.otp.actor.actors import NoEntry, Shop
from tests.otp.actor.async_actors import Model

pytestmark = pytest.mark.usefixtures("module_node")

kinds = pytest.mark.parametrize(
    ("cls", "name"), [(Shop, "count"), (Model, "count"), (Model, "numbers")]
)


@kinds
def test_a_generator_runs_as_far_as_it_is_read_and_other_calls_run_between(one, cls, name):
    _, shop = one(cls)
    stream = getattr(shop, name)(100)
    assert (next(stream), next(stream), shop.notes()) == (0, 1, [0, 1])
    stream.close()
    assert shop.notes() == [0, 1, "closed"]
    assert list(getattr(shop, name)(3)) == [0, 1, 2]


@pytest.mark.long
@kinds
def test_break_closes_a_stream_in_asyncio(one, in_asyncio, cls, name):
    node, shop = one(cls)

    async def main(client):
        async for _ in getattr(client.ref(cls, "shop", timeout=60), name)(100):
            break
        await asyncio.to_thread(eventually, lambda: shop.notes() == [0, "closed"])
        return [item async for item in getattr(client.ref(cls, "shop", timeout=60), name)(2)]

    assert in_asyncio(node, main) == [0, 1]


@pytest.mark.long
@kinds
def test_an_exception_is_raised_in_the_loop(one, cls, name):
    _, shop = one(cls)
    stream = getattr(shop, name)(1, fails=True)
    assert next(stream) == 0
    with pytest.raises(NoEntry):
        next(stream)


@kinds
def test_a_cut_stream_never_looks_complete(one, cls, name):
    node, shop = one(cls)
    stream = getattr(shop, name)(100)
    next(stream)
    with node.expect(otp.ChildStarted, "root/shop"):
        node.kill("shop")
    for _ in range(2):
        with pytest.raises(otp.ServerDown):
            next(stream)


def test_a_stream_whose_read_was_cancelled_does_not_look_complete(one, in_asyncio):
    node, _ = one(Model)

    async def main(client):
        stream = client.ref(Model, "shop", timeout=60).stalls()
        await anext(stream)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(stream), 0.01)
        await anext(stream)

    with pytest.raises(otp.StreamClosed, match="a read was cancelled"):
        in_asyncio(node, main)


@pytest.mark.long
def test_a_stream_is_closed_when_the_mailroom_dies_during_a_read(otp_start, in_asyncio):
    node = otp_start(otp.Supervisor("root", children=[otp.ChildSpec("shop", Model)]))

    def log():
        return node.get_state("shop")["log"]

    async def main(client):
        stream = client.ref(Model, "shop", timeout=600).stalls()
        await anext(stream)
        read = asyncio.ensure_future(anext(stream))
        await asyncio.to_thread(eventually, log)
        node.kill("mailroom")
        with pytest.raises(otp.Disconnected):
            await read
        closed = lambda: "item cancelled" in log()  # noqa: E731
        await asyncio.to_thread(eventually, closed, ignoring=(otp.Disconnected,))

    in_asyncio(node, main)


@kinds
def test_a_stream_that_nobody_reads_is_closed(one, cls, name):
    node, shop = one(cls, stream_timeout=60)
    stream = getattr(shop, name)(100)
    next(stream)
    node.call("shop", otp.sys.ReplaceState({"stream_timeout": 0.05}))
    next(stream)
    eventually(lambda: shop.notes() == [0, 1, "closed"])
    with pytest.raises(otp.StreamClosed, match="stream_timeout"):
        next(stream)


@pytest.mark.long
@pytest.mark.parametrize("cls", [Shop, Model])
def test_other_iterators_and_items_that_cannot_be_sent(one, cls):
    _, shop = one(cls)
    assert list(shop.letters("ab")) == ["a", "b"]
    with pytest.raises(TypeError, match="cannot be pickled"):
        next(shop.locks())
    assert shop.notes() == ["closed"]


@pytest.mark.long
def test_each_item_has_its_own_timeout_which_cancels_the_generator(one):
    node, model = one(Model)
    stream = node.ref(Model, "shop", timeout=1).stalls()
    with pytest.raises(otp.CallTimeout):
        list(stream)
    assert model.notes()[-1] == "item cancelled"


def test_a_timeout_of_the_generator_itself_arrives_at_the_next_read(one):
    _, model = one(Model)
    stream = model.expires()
    assert (next(stream), model.echo(1)) == (0, 1)
    with pytest.raises(TimeoutError):
        next(stream)


@pytest.mark.long
def test_an_actor_reads_the_stream_of_another(start):
    node = start(otp.ChildSpec("shop", Shop), otp.ChildSpec("model", Model))
    stream = node.ref(Model, "model", timeout=60).relay("shop", 100)
    assert (next(stream), next(stream)) == (0, 1)
    stream.close()
    eventually(lambda: node.ref(Shop, "shop").notes() == [0, 1, "closed"])


class Subscriber(otp.Actor):
    def listen(self):
        list(self.otp.ref(Model, "model", timeout=3600).stalls())


@pytest.mark.long
def test_the_stream_of_a_killed_reader_is_closed_and_frees_its_place(start):
    node = start(otp.ChildSpec("model", Model), otp.ChildSpec("reader", Subscriber))
    node.ref(Subscriber, "reader").listen.cast()
    eventually(lambda: node.get_state("model")["running"])
    node.kill("reader")
    assert node.ref(Model, "model", timeout=60).notes() == ["item", "item cancelled"]


def test_in_a_pool_an_open_stream_counts_as_a_call(start):
    node = start(otp.Pool("pool", Shop, size=2))
    pool = node.ref(Shop, "pool", timeout=60)
    first, second = pool.pids(), pool.pids()
    busy = next(first)
    assert busy not in {pool.pid() for _ in range(4)} | {next(second)}
    with pytest.raises(otp.CallTimeout):
        node.ref(Shop, "pool", timeout=0.05).pid()
    first.close()
    assert pool.pid() == busy


@pytest.mark.long
@pytest.mark.parametrize("cls", [Shop, Model])
def test_at_a_shutdown_an_open_stream_is_read_to_its_end(start, threads, cls):
    node = start(otp.ChildSpec("shop", cls, shutdown=120))
    stream = node.ref(cls, "shop", timeout=60).count(50)
    next(stream)
    stopped = threads.submit(node.terminate_child, "/", "shop")

    def refuses_calls():
        with contextlib.suppress(otp.CallTimeout):
            return node.ref(cls, "shop", timeout=0.2).echo(False)
        return True

    eventually(refuses_calls)
    assert list(stream) == list(range(1, 50))
    stopped.result()


def test_500_streams_with_kills_and_cancellations(start, in_asyncio):
    """None hangs or has a gap, and afterwards all workers are free."""
    size, concurrency, items = 3, 4, 8
    node = start(otp.Pool("pool", Model, size=size, args={"concurrency": concurrency}))
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    chance = random.Random(seed)

    async def read(pool, got):
        stream = (pool.numbers if chance.random() < 0.5 else pool.count)(items)
        async with contextlib.aclosing(stream):
            async for number in stream:
                got.append(number)
                if chance.random() < 0.02:
                    return "left"
                if chance.random() < 0.01:
                    with contextlib.suppress(ProcessLookupError, otp.NoProcess):
                        os.kill(
                            node.kill(f"pool/{chance.randrange(size)}", signal=0), signal.SIGKILL
                        )
        return "complete"

    async def one_stream(pool, readers):
        async with readers:
            got = []
            task = asyncio.ensure_future(read(pool, got))
            if chance.random() < 0.3:
                await asyncio.wait([task], timeout=chance.random() * 0.01)
                task.cancel()
            await asyncio.wait([task])
        assert got == list(range(len(got)))
        if task.cancelled():
            return "cancelled"
        if isinstance(task.exception(), otp.ServerDown):
            return "cut"
        assert task.result() == "left" or len(got) == items
        return task.result()

    async def main(client):
        pool, readers = client.ref(Model, "pool", timeout=50), asyncio.Semaphore(16)
        ends = await asyncio.gather(*(one_stream(pool, readers) for _ in range(500)))
        for number in range(size):  # the last killed worker is back
            with contextlib.suppress(otp.ServerDown):
                await client.ref(Model, f"pool/{number}", timeout=50).pid()
        streams = [pool.pids() for _ in range(size * concurrency)]
        pids = [await anext(stream) for stream in streams]
        for stream in streams:
            await stream.aclose()
        return set(ends), pids

    ends, pids = in_asyncio(node, main)
    assert ends == {"complete", "left", "cancelled", "cut"}
    assert [pids.count(pid) for pid in set(pids)] == [concurrency] * size
