"""Actors with an `async def`: concurrency, time limits, cancellation, shutdown."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest

import otp
from otp.testing import eventually
from tests.otp.actor.actors import NoEntry, Shop
from tests.otp.actor.async_actors import Model


def log(node, address="shop"):
    return node.get_state(address, timeout=60)["log"]


@pytest.mark.parametrize("concurrency", [1, 3])
def test_at_most_so_many_methods_run_and_they_begin_in_order(one, gate, in_asyncio, concurrency):
    node, _ = one(Model, concurrency=concurrency)

    async def main(client):
        model = client.ref(Model, "shop", timeout=60)
        await model.pid()
        calls = asyncio.gather(
            *(model.hold(n, gate) if n != 2 else model.note(n) for n in range(6))
        )
        await asyncio.to_thread(gate.arrived, concurrency)
        statistics = await client.call("shop", otp.sys.Statistics(), timeout=60)
        gate.open()
        await calls
        return statistics.waiting

    assert in_asyncio(node, main) == {1: 5, 3: 2}[concurrency]
    state = node.get_state("shop")
    assert (state["log"], state["most"]) == ([0, 1, 2, 3, 4, 5], concurrency)


@pytest.mark.long
def test_it_has_one_thread_and_answers_heartbeats_while_it_awaits(start):
    node = start(otp.ChildSpec("shop", Model, args={"concurrency": 2}, heartbeat=1.0))
    model = node.ref(Model, "shop")
    with node.expect_none(otp.ChildExited, within=2.2):
        model.hold.cast("a")
    assert model.threads() == 1


def test_in_a_pool_a_worker_takes_concurrency_calls(start, gate, threads):
    node = start(otp.Pool("pool", Model, size=2, args={"concurrency": 3}))
    pool = node.ref(Model, "pool", timeout=60)
    calls = [threads.submit(pool.hold, n, gate) for n in range(8)]
    pids = gate.arrived(6)
    assert sorted(pids.count(pid) for pid in set(pids)) == [3, 3]
    assert [node.call(f"pool/{n}", otp.sys.Statistics()).waiting for n in (0, 1)] == [0, 0]
    gate.open()
    assert [call.result() for call in calls] == list(range(8))


@pytest.mark.long
def test_exceptions_of_awaiting_methods(one):
    node, model = one(Model)
    with pytest.raises(NoEntry, match="soon"):
        model.fail_soon()
    with pytest.raises(RuntimeError, match="raised CancelledError"):
        model.cancel_itself()
    with node.expect(otp.ChildExited, "root/shop") as exited:
        model.spawn_failure()
    assert "NoEntry" in str(exited.report.reason)


def test_call_timeout_cancels_one_call_and_spares_the_others(one):
    node, model = one(Model, concurrency=2, call_timeout=0.2)
    pid = model.pid()
    model.hold.cast("cast")
    with pytest.raises(otp.CallTimeout, match=r"cancelled after 0\.2 s \(call_timeout\)"):
        model.hold("call")
    assert (log(node), model.pid()) == (["cast", "call", "call cancelled"], pid)
    model.release.cast()  # or the shutdown would wait for the first cast


@pytest.mark.long
@pytest.mark.parametrize("cls", [Shop, Model])
def test_a_method_that_does_not_end_is_killed(one, gate, cls):
    _, actor = one(cls, call_timeout=0.1)
    with pytest.raises(otp.ServerDown, match="call_timeout"):
        actor.stubborn() if cls is Model else actor.wait(gate)


# ---------------------------------------------------------------- cancellation


@pytest.mark.parametrize("address", ["shop", "pool"])
def test_a_cancelled_task_cancels_its_call_and_a_waiting_one_never_starts(
    start, in_asyncio, address
):
    node = start(
        otp.ChildSpec("shop", Model) if address == "shop" else otp.Pool("pool", Model, size=1)
    )

    async def main(client):
        model = client.ref(Model, address, timeout=60)
        await model.pid()
        calls = [asyncio.ensure_future(model.hold(n)) for n in range(20)]
        await asyncio.to_thread(
            eventually, lambda: log(node, "pool/0" if address == "pool" else address)
        )
        for call in reversed(calls):
            call.cancel()
        await asyncio.wait(calls)
        return await model.notes()

    assert in_asyncio(node, main) == [0, "0 cancelled"]


@pytest.mark.long
@pytest.mark.parametrize("cls", [Shop, Model])
def test_calls_that_time_out_behind_a_def_never_start(one, gate, threads, cls):
    node, shop = one(cls)
    first = threads.submit(shop.wait, gate)
    gate.arrived()
    for number in range(3):
        with pytest.raises(otp.CallTimeout):
            node.ref(cls, "shop", timeout=0.01).note(bytes(40_000) + bytes([number]))
    node.whereis("shop")  # the last cancellation has passed the mailroom
    gate.open()
    assert first.result() and shop.notes() == []


@pytest.mark.parametrize("cls", [Shop, Model])
def test_ctrl_c_cancels_a_call_and_a_def_can_see_it(one, gate, cls):
    _, shop = one(cls)
    with (
        pytest.raises(KeyboardInterrupt),
        gate.on_arrival(lambda: os.kill(os.getpid(), signal.SIGINT)),
    ):
        shop.until_cancelled(gate)
    assert shop.notes() == ["cancelled"]


def test_ctrl_c_cancels_a_call_that_has_just_been_written(one, gate, monkeypatch):
    node, shop = one(Shop)
    shop.notes()
    channel = node.client._local.channel
    send = channel.send

    def interrupted(*arguments):
        send(*arguments)
        gate.arrived()
        raise KeyboardInterrupt

    monkeypatch.setattr(channel, "send", interrupted)
    with pytest.raises(KeyboardInterrupt):
        node.ref(Shop, "shop", timeout=600).until_cancelled(gate)
    assert shop.notes() == ["cancelled"]


def test_a_cancellation_goes_on_to_nested_calls(start, gate, in_asyncio):
    node = start(otp.ChildSpec("shop", Shop), otp.ChildSpec("model", Model))

    async def main(client):
        model = client.ref(Model, "model", timeout=60)
        call = asyncio.ensure_future(model.ask_async("shop", "until_cancelled", gate))
        await asyncio.to_thread(gate.arrived)
        call.cancel()
        return await client.ref(Shop, "shop", timeout=30).notes()

    assert in_asyncio(node, main) == ["cancelled"]


@pytest.mark.long
def test_the_call_of_a_killed_caller_is_cancelled_at_its_timeout(one):
    node, _ = one(Model)

    class Hold(otp.Request[str], frozen=True, tag="hold"):
        name: str

    with pytest.raises(otp.CallTimeout):
        node.call("shop", Hold("a"), timeout=0.05)  # it sends no cancellation either
    eventually(lambda: log(node) == ["a", "a cancelled"])


# ---------------------------------------------------------------- shutdown


def test_at_a_shutdown_a_running_call_ends_and_a_waiting_one_goes_to_the_next_process(
    start, gate, threads
):
    children = [otp.ChildSpec("first", Shop), otp.ChildSpec("shop", Model, shutdown=120)]
    node = start(otp.Supervisor("all", strategy="one_for_all", children=children))
    model = node.ref(Model, "all/shop", timeout=60)
    running = threads.submit(model.hold, "a", gate)
    (before,) = gate.arrived()
    waiting = threads.submit(model.pid)
    eventually(lambda: node.call("all/shop", otp.sys.Statistics()).waiting)
    node.kill("all/first")
    eventually(lambda: node.call("all/shop", otp.sys.Statistics()).waiting == 0)
    gate.open()
    assert running.result() == "a" and waiting.result() != before


def test_after_half_of_shutdown_tasks_are_cancelled_and_on_stop_runs(start, gate, threads):
    node = start(otp.ChildSpec("shop", Model, args={"stop_gate": gate}, shutdown=3))
    model = node.ref(Model, "shop", timeout=60)
    model.spawn_until_stop(gate)
    call = threads.submit(model.hold, "a")
    eventually(lambda: log(node))
    node.terminate_child("/", "shop")
    assert isinstance(call.exception(), otp.ServerDown)
    assert len(gate.arrived(2)) == 2
