"""Calls and casts by handle: values, errors, timeouts, restarts."""

from __future__ import annotations

import collections
import datetime
import os
import pickle
import signal
import threading
from unittest import mock
from zoneinfo import ZoneInfo

import pytest

import otp
from otp.core.requests import StopChild
from otp.testing import eventually
from tests.otp.actor import actors
from tests.otp.actor.actors import Discounted, Hello, NoEntry, Number, Order, Shop
from tests.otp.actor.async_actors import Model
from tests.support.errors import raises

both = pytest.mark.parametrize("cls", [Shop, Model])


def one_attempt():
    """An attempt just before the deadline may still be on its way then, and be a plain timeout."""
    return mock.patch("otp.worker.handles.PAUSE_SECONDS", 3600)


def test_without_a_node_an_actor_is_an_ordinary_object(gate):
    shop = Shop()
    assert (shop.echo(1), list(shop.count(2)), shop.otp.cancelled) == (1, [0, 1], False)
    with pytest.raises(AttributeError, match=r"self\.otp\.after needs a node"):
        shop.later("x")
    shop.otp = mock.Mock()
    shop.later("x")
    shop.otp.after.assert_called_once_with(0.01, shop.note, "x")


VALUES = [
    None, True, 2**70, 1.0, "é\udc80", b"x", (1, [2]), {1: {2}}, bytes(5_000_000), Discounted(9, 3),
    datetime.datetime(2027, 1, 1, 0, 30, tzinfo=ZoneInfo("Europe/Berlin")),
    collections.OrderedDict(a=1), bytearray(5_000_000), Hello("hi"),
]  # fmt: skip


def test_values_arrive_equal_and_of_the_same_type_at_any_local_address(one):
    node, _ = one(Shop)
    pid = node.whereis("shop")
    for address in ("shop", pid, f"shop@{pid.rpartition('@')[2][:-1]}"):
        shop = node.ref(Shop, address, timeout=60)
        for value in VALUES:
            back = shop.echo(value)
            assert type(back) is type(value) and back == value
        assert shop.price(Discounted(9, 3)) == Discounted(9, 3)
        shop.note.cast(Discounted(9, 3))
        assert shop.notes()[-1] == Discounted(9, 3)


@both
def test_all_kinds_of_parameters_and_methods(one, cls):
    _, shop = one(cls)
    assert shop.send("t", 1, 2, a="b") == "('t', (1, 2), 1.0, {'a': 'b'})"
    assert (shop.double(n=2), shop.cached(3), shop.echo.wait(4)) == (4, 3, 4)
    assert "echo" in dir(shop) and "on_stop" not in dir(shop)


@both
def test_no_wrong_call_ends_the_actor(one, cls):
    node, shop = one(cls, refuses=())
    pid = shop.pid()
    with pytest.raises(TypeError, match=r"echo\(\): missing a required argument: 'value'"):
        shop.echo()
    with pytest.raises(TypeError, match="multiple values"):
        shop.echo(1, value=2)
    with pytest.raises(TypeError, match="value cannot be pickled"):
        shop.echo(threading.Lock())
    with pytest.raises(TypeError, match="its result cannot be pickled"):
        shop.lock()
    with pytest.raises(TypeError, match="is a generator"):
        shop.count.cast(3)
    for name in ("ecko", "_private", "on_stop", "log"):
        with pytest.raises(AttributeError, match=r"no public method .* echo, "):
            getattr(shop, name)
    for request in (Hello("hi"), 5, {"type": "echo"}, {"type": "_private"}, [range(2)]):
        with pytest.raises(otp.Undecodable, match=r"its methods are .*echo|echo takes value"):
            node.call("shop", request)
        node.cast("shop", request)
    with pytest.raises(AttributeError, match="cannot set 'log' in the actor"):
        shop.log = []
    with pytest.raises(TypeError, match="send its address"):
        pickle.dumps(shop)
    with raises(TypeError, "subclass", "otp.Actor"):
        node.ref(otp.GenServer, "shop")
    assert shop.pid() == pid


@pytest.mark.long
@pytest.mark.parametrize(
    ("cls", "settings", "text"),
    [
        (Model, {"concurrency": 0}, "Model.concurrency is 0; it must be 1 or more"),
        (Shop, {"concurrency": 2}, "only an `async def` can run concurrently"),
        (Shop, {"call_timeout": "5s"}, "call_timeout is '5s'"),
        (Shop, {"otp": 1}, "Shop.otp is reserved"),
        (actors.AsyncInit, {}, "__init__ cannot be an `async def`; use `on_start`"),
        (actors.NamedOtp, {}, "NamedOtp.otp is reserved"),
    ],
)
def test_a_wrong_class_does_not_start(one, cls, settings, text):
    with pytest.raises(otp.OtpError, match=text):
        one(cls, **settings)


@both
def test_an_exception_is_raised_at_the_caller_and_the_actor_goes_on(one, cls):
    _, shop = one(cls)
    pid = shop.pid()
    with pytest.raises(NoEntry) as caught:
        shop.fail("a")
    error = caught.value
    assert (str(error), error.key, repr(error.__cause__)) == ("no entry a", "a", "KeyError('a')")
    assert "in fail" in error.__notes__[0] and shop.pid() == pid


@both
@pytest.mark.parametrize("cause", ["not refused", "cast", "timer", "stop"])
def test_what_ends_an_actor(one, gate, cls, cause):
    node, shop = one(
        cls, stop_gate=gate, refuses=(ValueError if cause == "not refused" else Exception,)
    )
    with node.expect(otp.ChildExited, "root/shop") as exited:
        if cause == "cast":
            shop.fail.cast("a")
        elif cause == "timer":
            shop.fail_later()
        else:
            with pytest.raises(otp.ServerDown):
                shop.stop() if cause == "stop" else shop.fail("a")
    assert ("shutdown" if cause == "stop" else "NoEntry") in str(exited.report.reason)
    assert gate.arrived()


def test_an_error_of_a_nested_call_is_a_remote_error(start):
    node = start(otp.ChildSpec("shop", Shop), otp.ChildSpec("model", Model))
    shop, model = node.ref(Shop, "shop"), node.ref(Model, "model")
    for ask in (shop.ask, model.ask, model.ask_async):
        with pytest.raises(otp.RemoteError, match="raised NoProcess") as caught:
            ask("nobody", "pid")
        assert isinstance(caught.value.__cause__, otp.NoProcess)
    with pytest.raises(NoEntry):
        model.ask_async("shop", "fail", "a")
    assert shop.ask("model", "echo", (1, 2)) == model.ask_async("shop", "echo", (1, 2)) == (1, 2)


def test_in_another_thread_a_handle_of_a_worker_only_casts(start):
    node = start(otp.ChildSpec("shop", Shop), otp.ChildSpec("other", Shop))
    assert node.ref(Shop, "shop").ask_in_thread("other").startswith("RuntimeError")
    assert node.ref(Shop, "other").notes() == ["from a thread"]


@both
def test_timers_and_messages_take_their_turns(one, cls):
    node, shop = one(cls)
    shop.repeat()
    eventually(lambda: shop.notes() == ["tick"] * 3)
    node.send("shop", Hello("hi"))
    shop.later("later")
    eventually(lambda: shop.notes() == ["tick", "tick", "tick", Hello("hi"), "later"])


@both
def test_an_idle_actor_gets_a_timeout(one, cls):
    node, _ = one(cls, idle_timeout=0.01)
    assert eventually(lambda: node.get_state("shop")["log"]) == [{"type": "otp.Timeout"}]


@pytest.mark.long
@both
def test_the_state_shows_what_earlier_casts_have_done(one, cls):
    node, shop = one(cls)
    node.freeze("shop")
    for number in range(5):
        shop.note.cast(number)
    threading.Timer(0.05, node.thaw, ["shop"]).start()
    assert node.get_state("shop", timeout=60)["log"] == [0, 1, 2, 3, 4]
    node.call("shop", otp.sys.ReplaceState({"log": [9]}))
    node.call("shop", otp.sys.Suspend())
    shop.note.cast(10)
    assert node.get_state("shop")["log"] == [9]
    node.call("shop", otp.sys.Resume())
    assert shop.notes() == [9, 10]


def test_the_timeout_is_that_of_the_handle_else_that_of_the_method(one, gate):
    node, _ = one(Shop)
    for handle, seconds in (
        (node.ref(Shop, "shop"), 0.05),
        (node.ref(Shop, "shop", timeout=0.02), 0.02),
    ):
        with pytest.raises(otp.CallTimeout) as caught:
            handle.wait_briefly(gate)
        assert caught.value.seconds == seconds
    gate.open()


def test_a_default_is_that_of_the_actor_and_not_that_of_the_handle(one):
    node, _ = one(Model)
    assert node.ref(Shop, "shop").greet() == "model"


def test_hash_by_names_an_argument(start):
    node = start(otp.Pool("shops", Shop, size=3, hash_by="customer"))
    shops = node.ref(Shop, "shops", timeout=60)
    pids = {name: shops.pid(name) for name in "abcdefgh"}
    assert len(set(pids.values())) > 1 and shops.pid() == shops.pid("nobody")
    for name, pid in pids.items():
        assert shops.pid(customer=name, payload=Order(1)) == pid
        shops.note_for.cast(name)
        assert name in shops.notes_for(name)
    assert [shops.pid(Number(n)) for n in range(8)] == [shops.pid(n) for n in range(8)]
    with raises(otp.Undecodable, "'customer'", what="call Shop.pid", to="shops", processed=False):
        shops.pid(range(3))
    with pytest.raises(otp.SpecError, match="no method of Shop has an argument 'costumer'"):
        start(otp.Pool("others", Shop, size=1, hash_by="costumer"))


def test_a_probe_names_a_method(start):
    node = start(otp.ChildSpec("shop", Shop, ready=otp.Ready(call="pid")))
    assert node.ref(Shop, "shop").echo(1) == 1
    for name, text in (("pit", "did you mean"), ("echo", "without arguments")):
        with pytest.raises(otp.SpecError, match=text):
            start(otp.ChildSpec("other", Shop, liveness=otp.Liveness(call=name)))


# ---------------------------------------------------------------- restarts


@pytest.mark.long
@pytest.mark.parametrize("address", ["shop", "till", "pool"])
def test_after_a_kill_a_call_waits_for_the_new_process(start, address):
    child = (
        otp.Pool("pool", Shop, size=1)
        if address == "pool"
        else otp.ChildSpec("shop", Shop, name="till")
    )
    shop = start(child).ref(Shop, address, timeout=60)
    pids = [shop.pid()]
    for _ in range(10):
        os.kill(pids[-1], signal.SIGKILL)
        try:
            pids.append(shop.pid())
        except otp.ServerDown:  # where the kernel does not say that the call was unread
            pids.append(shop.pid())
    assert len(set(pids)) == 11


def test_a_call_waits_while_a_supervisor_restarts_or_pauses(start, in_asyncio):
    shop = otp.ChildSpec("shop", Shop, backoff=otp.Backoff(initial=0.2))
    node = start(otp.Supervisor("inner", max_restarts=2, children=[shop]))

    async def main(client):
        handle = client.ref(Shop, "inner/shop", timeout=60)
        for _ in range(3):  # at once, after a pause, and with its supervisor
            with pytest.raises(otp.ServerDown):
                await handle.stop()
        return await handle.echo(1)

    assert in_asyncio(node, main) == 1


def test_the_wait_ends_with_the_timeout_and_says_that_nothing_ran(start, gate, monkeypatch):
    # One long pause: an attempt that is under way at the deadline may have run.
    monkeypatch.setattr("otp.worker.handles.PAUSE_SECONDS", 60)
    monkeypatch.setattr("otp.worker.handles.PAUSE_SECONDS_MAX", 60)
    backoff = otp.Backoff(initial=30, max=30)
    node = start(otp.ChildSpec("shop", actors.Unwilling, args={"gate": gate}, backoff=backoff))
    gate.open()
    with node.expect(otp.RestartDelayed, "root/shop"):
        node.kill("shop")
    text = r"not restarted within 0\.5 s"
    with one_attempt(), pytest.raises(otp.NoProcess, match=text) as caught:
        node.ref(Shop, "shop", timeout=0.5).pid()
    assert isinstance(caught.value, otp.CallTimeout)


@pytest.mark.long
@pytest.mark.parametrize("child", [otp.ChildSpec("shop", Shop), otp.Pool("shop", Shop, size=1)])
def test_a_call_waits_between_the_stop_and_the_start_of_otp_restart(start, child):
    node = start(child)
    node.control.ask(StopChild("shop", returns=True), to="/")
    with one_attempt(), pytest.raises(otp.NoProcess, match="not restarted within"):
        node.ref(Shop, "shop", timeout=0.5).pid()
    node.restart_child("/", "shop")
    node.terminate_child("/", "shop")
    with pytest.raises(otp.NoProcess, match="no such process"):
        node.ref(Shop, "shop", timeout=3600).pid()


def test_nobody_waits_for_a_child_that_is_not_coming(one):
    node, _ = one(Shop)
    pid = node.whereis("shop")
    node.terminate_child("/", "shop")
    for address in ("shop", pid, "nobody", "shop/below", otp.Via("shops", "a")):
        with pytest.raises(otp.NoProcess, match="no such process"):
            node.ref(Shop, address, timeout=3600).pid()


def test_an_actor_without_async_def_does_not_import_asyncio(otp_start):
    node = otp_start(otp.Supervisor("root", children=[otp.ChildSpec("shop", Shop)]))
    assert node.ref(Shop, "shop").has_asyncio() is False
