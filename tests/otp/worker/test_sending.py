"""A message leaves a worker when it is sent."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
from otp.testing import eventually
from tests.otp.worker import senders
from tests.otp.worker.senders import Do, Notes, Sender, Sink

LONG = 60
TOO_LARGE_FOR_A_SOCKET = 3_000_000


@pytest.fixture
def start(on_shared_node):
    def start(*children):
        sink = otp.ChildSpec("sink", Sink)
        return on_shared_node(otp.Supervisor("root", children=[sink, *children]))

    return start


@pytest.fixture
def node(start):
    return start(otp.ChildSpec("server", Sender))


@pytest.fixture
def threads(gate):
    with ThreadPoolExecutor() as threads:
        yield threads
        gate.open()
        gate.another("after").open()


def numbers_of(source, notes):
    return [number for one, number in notes if one == source]


@pytest.mark.parametrize("size", [1, TOO_LARGE_FOR_A_SOCKET])
def test_a_reply_does_not_wait_for_later_work(node, gate, size):
    assert len(node.call("server", Do("reply_then_work", gate, size), timeout=LONG)) == size
    gate.open()


def test_a_reply_over_a_lane_does_not_wait_for_later_work(node, gate):
    with node.lane("server") as lane:
        assert lane.call(Do("reply_then_work", gate, 1), timeout=LONG) == b"\0"
    gate.open()


def test_casts_arrive_while_their_handler_runs(node, gate, threads):
    threads.submit(node.call, "server", Do("cast_then_work", gate), timeout=LONG)
    eventually(lambda: sorted(node.call("sink", Notes())) == [(0, 0), (1, 0)])


def test_a_batch_leaves_at_its_end(node, gate, threads):
    threads.submit(node.call, "server", Do("batch_then_work", gate), timeout=LONG)
    gate.arrived()
    assert node.call("sink", Notes()) == []
    gate.open()
    eventually(lambda: node.call("sink", Notes()))


@pytest.mark.parametrize("over_lane", [False, True])
def test_a_server_that_saves_when_drained_replies_after_that(start, gate, threads, over_lane):
    node = start(otp.ChildSpec("server", senders.Saver))
    with node.lane("server") as lane:
        call = lane.call if over_lane else lambda *a, **k: node.call("server", *a, **k)
        reply = threads.submit(call, Do("answer", gate), timeout=LONG)
        gate.arrived()
        node.call("sink", Notes())  # a reply would have passed the mailroom by now
        assert not reply.done()
        gate.open()
        assert reply.result() == b"done"


@pytest.mark.long
def test_such_a_server_can_reply_at_once(start, gate):
    node = start(otp.ChildSpec("server", senders.EagerSaver))
    assert node.call("server", Do("answer", gate), timeout=LONG) == b"done"
    gate.open()


@pytest.mark.parametrize("cls", [Sender, senders.Saver])
@pytest.mark.parametrize("over_lane", [False, True])
def test_a_thread_replies_while_the_server_is_idle(start, gate, cls, over_lane):
    node = start(otp.ChildSpec("server", cls))
    request = Do("reply_from_thread", gate, TOO_LARGE_FOR_A_SOCKET)
    with node.lane("server") as lane, gate.on_arrival(gate.open):
        reply = (
            lane.call(request, timeout=30)
            if over_lane
            else node.call("server", request, timeout=30)
        )
    assert len(reply) == TOO_LARGE_FOR_A_SOCKET


def test_the_messages_of_each_thread_keep_their_order(node):
    node.call("server", Do("cast_from_threads", size=100), timeout=LONG)
    eventually(lambda: len(node.call("sink", Notes())) == 500)
    notes = node.call("sink", Notes())
    assert [numbers_of(source, notes) for source in range(5)] == [list(range(100))] * 5


@pytest.mark.long
def test_a_signal_handler_does_not_write_in_the_middle_of_a_message(node):
    node.call("server", Do("cast_from_signals", size=40), timeout=LONG)
    notes = node.call("sink", Notes())
    interrupts = numbers_of(1, notes)
    assert numbers_of(0, notes) == list(range(40))
    assert len(interrupts) > 1 and interrupts == list(range(len(interrupts)))


def test_a_forked_process_does_not_use_the_sockets(node):
    node.call("server", Do("cast_from_fork"), timeout=LONG)
    assert node.call("sink", Notes()) == [(0, 0)]


def test_stop_stops_a_server_that_refuses_all_exceptions(node):
    with pytest.raises(otp.ServerDown, match="shutdown"):
        node.call("server", Do("stop"))


def test_in_a_pool_call_timeout_lasts_until_the_reply(start):
    node = start(otp.Pool("pool", senders.Limited, size=1), otp.ChildSpec("one", senders.Limited))
    before = node.whereis("one")
    with pytest.raises(otp.CallTimeout):
        node.call("one", Do("never_reply"), timeout=0.01)
    with pytest.raises(otp.ServerDown, match="call_timeout"):
        node.call("pool", Do("never_reply"), timeout=LONG)
    node.get_state("one")
    assert node.whereis("one") == before


def test_a_cancelled_call_leaves_the_queue_of_a_pool(start, gate):
    node = start(otp.Pool("pool", Sender, size=1))

    async def main():
        async with otp.AsyncClient(f"{node.run_dir}/mailroom.sock") as client:
            first = asyncio.create_task(
                client.call("pool", Do("cast_then_work", gate), timeout=LONG)
            )
            await asyncio.to_thread(gate.arrived)
            second = asyncio.create_task(client.call("pool", Do("stop"), timeout=LONG))
            await client.call("sink", Notes())
            second.cancel()
            await asyncio.wait([second])
            await client.call("sink", Notes())
            gate.open()
            await first
            await client.call("pool", Do("reply_then_work", gate), timeout=LONG)

    with node.expect_none(otp.ChildExited):
        asyncio.run(main())


def test_a_server_with_an_async_handler_does_not_start(start):
    with pytest.raises(otp.OtpError, match=r"AsyncCasts.handle_cast is an `async def`.*otp.Actor"):
        start(otp.ChildSpec("server", senders.AsyncCasts))


def test_an_async_function_runs_as_a_child_and_is_cancelled_at_its_stop(start, gate):
    node = start(otp.ChildSpec("job", senders.report_until_cancelled, args={"gate": gate}))
    gate.arrived()
    node.terminate_child("/", "job")
    assert gate.another("cancelled").arrived()


def test_an_async_function_runs_as_a_task_and_in_an_executor(start):
    node = start(otp.task_supervisor("tasks"), otp.task_pool("pool", size=1))
    assert node.start_task(senders.double, 2).result() == 4
    with otp.Executor(node, "pool") as executor:
        assert executor.submit(senders.double, 3).result() == 6
        assert list(executor.map(senders.double, [1, 2], chunksize=2)) == [2, 4]
