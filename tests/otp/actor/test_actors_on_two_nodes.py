"""Handles of actors on another node, which gets no pickles."""

from __future__ import annotations

import asyncio
import datetime
from zoneinfo import ZoneInfo

import pytest

import otp
from otp.core.codec import NO_PICKLE
from otp.core.reports import MessagesDropped
from otp.testing import eventually
from tests.otp.actor.actors import Discounted, NoEntry, Order
from tests.otp.actor.far_workers import Book, Booked, Branch, ByNode, Till
from tests.support.errors import raises
from tests.support.ports import free_ports
from tests.system import workers
from tests.system.help import key_file, restart_mailroom

NEW_YEAR = datetime.datetime(2027, 1, 1, 0, 30, tzinfo=ZoneInfo("Europe/Berlin"))


@pytest.fixture(scope="module")
def pair(tmp_path_factory, call_path):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    key = key_file(tmp_path_factory.mktemp("key"))

    def start(name, *more):
        children = [
            otp.ChildSpec("shop", Branch, backoff=otp.Backoff(initial=0.3, stable_after=600)),
            otp.ChildSpec("manager", workers.Manager, args={"to": "shop"}),
            otp.ChildSpec("till", Till, args={"reply": Discounted(5, 1)}),
        ]
        return otp.start(
            otp.Supervisor("root", max_restarts=1000, children=[*children, *more]),
            name=name,
            listen=peers[name],
            peers=peers,
            authkey_file=key,
            topologies={"nodes": otp.TopologySpec(ByNode)},
            log="none",
        )

    with start("a") as a, start("b", otp.Pool("pool", Branch, size=2)) as b:
        yield a, b


@pytest.fixture
def far(pair):
    """Node a's handle of the actor on node b, which has no notes yet."""
    a, b = pair
    b.call("shop", otp.sys.ReplaceState({"log": []}), timeout=60)
    return a.ref(Branch, "shop@b", timeout=60)


def test_calls_and_casts_keep_the_types_of_their_annotations(pair, far):
    assert far.price(Order(7), at=NEW_YEAR.astimezone(datetime.UTC)) == Order(7)
    assert far.rate(3) == "3.0"
    assert far.send("t", 1, call=2.0, a="b") == "('t', (1,), 2.0, {'a': 'b'})"
    far.note.cast({"a": [1]})
    assert far.notes() == [{"a": [1]}]
    assert pair[0].ref(Branch, "shop", timeout=60).order_at("shop@b", Order(7)) == Order(7)


def test_an_argument_that_would_change_is_named_and_not_sent(far):
    with pytest.raises(otp.Undecodable, match="the argument order would not reach"):
        far.price(Discounted(9, 3))
    with pytest.raises(otp.Undecodable, match="the argument at would not reach"):
        far.price(Order(9), NEW_YEAR.date())
    with pytest.raises(otp.Undecodable, match="the argument value would not reach"):
        far.note.cast((1, 2))
    assert far.notes() == []


def test_a_handle_does_not_leave_its_machine(pair, far):
    a, _ = pair
    shop = a.ref(Branch, "shop", timeout=60)
    for send in (far.note, far.note.cast, a.ref(Branch, otp.Via("nodes", "b"), timeout=60).note):
        with raises(otp.Undecodable, "the argument value", "address"):
            send(shop)
    for send in (a.call, a.cast, a.send):
        with raises(TypeError, "shop@b", "address"):
            send("shop@b", [shop])
    assert shop.echo(far).pid() == far.pid()  # the actor of a handle can be anywhere


def test_a_key_takes_any_value_only_on_the_own_node(pair):
    here, there = (pair[0].ref(Branch, otp.Via("nodes", key), timeout=60) for key in "ab")
    assert here.price(Discounted(9, 3), NEW_YEAR) == Discounted(9, 3)
    assert (here.rate(3), there.rate(3)) == ("3", "3.0")
    assert there.price(Order(9)) == Order(9)
    with pytest.raises(otp.Undecodable, match="the argument order would not reach"):
        there.price(Discounted(9, 3))
    with pair[0].expect(MessagesDropped) as dropped:  # only the mailroom knows where the key is
        there.price.cast(Discounted(9, 3))
    assert NO_PICKLE in str(dropped.report)


def test_a_result_that_would_change_is_an_error_that_says_that_the_method_ran(far):
    pid = far.pid()
    with raises(otp.Undecodable, "Branch.cheap", "annotate", processed=True):
        far.cheap()
    assert far.pid() == pid


def test_an_exception_brings_its_fields_its_cause_and_its_traceback(far):
    with pytest.raises(NoEntry) as info:
        far.fail("a")
    error = info.value
    assert (str(error), error.key, repr(error.__cause__)) == ("no entry a", "a", "KeyError('a')")
    assert "raise NoEntry(key) from KeyError(key)" in error.__notes__[-1]
    with pytest.raises(otp.RemoteError, match=r"Branch\.order_at raised NoProcess") as info:
        far.order_at("nobody", Order(1))
    assert isinstance(info.value.__cause__, otp.NoProcess)


def test_a_stream_ends_fails_or_is_closed(far):
    stream = far.numbers(100)
    assert (next(stream), next(stream)) == (0, 1)
    stream.close()
    assert far.notes() == [0, 1, "closed"]
    assert list(far.count(3)) == [0, 1, 2]
    stream = far.numbers(1, fails=True)
    assert next(stream) == 0
    with pytest.raises(NoEntry):
        next(stream)


def test_a_cancelled_task_cancels_the_method(pair, far, gate, in_asyncio):
    async def main(client):
        shop = client.ref(Branch, "shop@b", timeout=600)
        call = asyncio.ensure_future(shop.hold("call", gate))
        await asyncio.to_thread(gate.arrived)
        call.cancel()
        return await client.ref(Branch, "shop@b", timeout=30).notes()

    assert in_asyncio(pair[0], main) == ["call", "call cancelled"]


@pytest.mark.long
def test_in_a_pool_a_stream_keeps_its_worker_until_it_is_closed(pair):
    pool = pair[0].ref(Branch, "pool@b", timeout=60)
    first, second = pool.pids(), pool.pids()
    busy = next(first)
    assert busy not in {pool.pid() for _ in range(3)} | {next(second)}
    with pytest.raises(otp.CallTimeout):
        pair[0].ref(Branch, "pool@b", timeout=0.05).pid()
    first.close()
    assert pool.pid() == busy
    second.close()


@pytest.mark.long
def test_a_call_waits_for_a_restart(pair, far):
    _, b = pair
    with b.expect(otp.ChildStarted, "root/shop"):
        b.kill("shop")  # only the second restart has a pause
    with b.expect(otp.RestartDelayed, "root/shop"):
        killed = b.kill("shop")
    assert far.pid() != killed


@pytest.mark.long
def test_a_request_to_a_server_travels_with_its_declared_types(pair):
    a, _ = pair
    book = Book(Discounted(9, 3), NEW_YEAR)
    assert a.call("till", book, timeout=60) == Discounted(5, 1)
    assert a.call("till", Booked()) == ["Discounted(cents=9, off=3) 2027-01-01T00:30:00+01:00"]

    for send in (a.cast, a.call):
        with pytest.raises(otp.Undecodable, match="exact type"):
            send("till@b", book)
    with a.lane("till@b", timeout=60) as lane, pytest.raises(otp.Undecodable, match="exact type"):
        lane.cast(book)
    assert a.call("till@b", Booked(), timeout=60) == []

    a.cast("till@b", Book(Order(9), NEW_YEAR))
    with pytest.raises(otp.Undecodable, match="its reply") as refused:
        a.call("till@b", Book(Order(9), NEW_YEAR), timeout=60)
    assert refused.value.processed
    declared = "Order(cents=9) 2026-12-31T23:30:00+00:00"
    assert a.call("till@b", Booked(), timeout=60) == [declared] * 2


@pytest.mark.long
def test_a_stream_raises_node_down_when_the_connection_is_lost(pair, far, gate, threads):
    stream = far.pids_after(gate)
    next(stream)
    item = threads.submit(next, stream)
    gate.arrived()
    restart_mailroom(pair[1])
    assert isinstance(item.exception(), otp.NodeDown)
    gate.open()
    eventually(far.pid, within=60, ignoring=(otp.NodeDown,))
