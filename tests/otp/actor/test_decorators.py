"""A decorated method behaves through a handle as in a direct call."""

from __future__ import annotations

import functools

import msgspec
import pytest

import otp
from otp.core.protocol.frames import MSGPACK
from otp.durable.runner import digest
from otp.testing import eventually
from otp.worker.methods import load_call, methods_of
from tests.otp.actor.actors import Order
from tests.otp.actor.decorated_actors import AsyncStore, SavedStore, Store

METHODS = methods_of(Store)
CALLS = [
    ("pair", (), {}),
    ("pair", ("bob", 1), {}),
    ("pair", ("bob",), {"type": 1}),
    ("pair", (), {"type": 1, "user": "bob"}),
    ("mixed", (1,), {"z": 1, "c": 4, "a": 5, "b": 6}),
    ("mixed", (1, 2, Order(3)), {}),
    ("load", (Order(1),), {}),
    ("load", (Order(1),), {"user": "bob"}),
    ("load", (Order(1), "bob"), {}),
    ("load", (), {"order": Order(1)}),
    ("store", (Order(1),), {}),
    ("guarded", ("token", Order(1)), {"times": 2}),
    ("two_to", (5,), {}),
    ("square", (5,), {}),
    ("kind", (1,), {}),
    ("kind", ("a",), {}),
]


def results(store):
    return [getattr(store, name)(*args, **kwargs) for name, args, kwargs in CALLS]


def sent(name, args, kwargs, is_local=False):
    return METHODS[name].dump_call(METHODS[name].bind(args, kwargs), is_local=is_local)


def run(encoding, body):
    method, arguments = load_call(METHODS, encoding, body)
    return method.run(Store(), arguments)


@pytest.mark.parametrize("is_local", [True, False, None])
def test_a_decorator_gets_the_arguments_as_written_in_every_encoding(is_local):
    assert [run(*sent(*call, is_local)) for call in CALLS] == results(Store())


@pytest.mark.parametrize(
    ("fields", "result"),
    [
        ({"type": "pair", "user": "bob"}, "() {'user': 'bob'}"),
        ({"type": "mixed", "a": 1}, "(1, 2) {'c': 3}"),
        ({"type": "load", "order": Order(1)}, f"{Order(1)} ann"),
        ({"type": "guarded", "#0": "", "#1": Order(1)}, repr(Order(1))),
        ({"type": "load", "#2": Order(1)}, f"{Order(1)} ann"),
        ({"type": "negate", "n": 1}, -1),
        ({"type": "kind", "value": 1}, "number"),
    ],
)
def test_a_call_without_a_note_runs(fields, result):
    assert run(MSGPACK, msgspec.msgpack.encode(fields)) == result


def test_the_note_changes_neither_the_other_fields_nor_the_digest():
    for call in (sent("pair", ("bob",), {}), sent("pair", (), {"user": "bob"})):
        assert msgspec.msgpack.decode(call[1]).keys() == {"type", "user", "otp.defaults"}
        assert digest("pair", load_call(METHODS, *call)[1]) == digest("pair", {"user": "bob"})


@pytest.mark.parametrize(
    "fields", [{"#0": 1}, {"#1": 1}, {"#2": 1}, {1: 1}, {"otp.defaults": {"otp.keywords": 1}}]
)
def test_malformed_calls_do_not_get_past_the_annotations(fields):
    with pytest.raises(msgspec.ValidationError):
        load_call(METHODS, MSGPACK, msgspec.msgpack.encode({"type": "pair", **fields}))


@pytest.mark.parametrize("cls", [Store, pytest.param(AsyncStore, marks=pytest.mark.long)])
def test_wrong_arguments_never_crash_the_actor_but_a_bug_does(one, cls):
    node, _ = one(cls)
    store = node.ref(cls, node.whereis("shop"), timeout=60)
    for args in ((), (1, 2, 3), (1, 2, 3, 4)):
        store.load.cast(*args)
        with pytest.raises(TypeError, match="load"):
            store.load(*args)
    assert results(store) == results(Store())
    with pytest.raises(otp.ServerDown, match="a bug"):
        store.broken()


@pytest.mark.long
def test_a_pool_hashes_only_arguments_whose_names_are_known(start):
    node = start(otp.Pool("pool", Store, size=2, hash_by="user"))
    store = node.ref(Store, "pool", timeout=60)
    assert store.pair() == "() {}"
    assert store.pair("bob") == "('bob',) {}"
    assert store.load(Order(1), user="bob") == f"{Order(1)} bob"
    assert store.load(Order(1)) == f"{Order(1)} ann"
    with pytest.raises(otp.OtpError, match="user"):
        store.store(Order(1))


@pytest.mark.long
def test_durable_calls_retries_and_timers_keep_their_form(otp_start, tmp_path):
    child = otp.ChildSpec("saved", SavedStore, durable={"dir": str(tmp_path / "data")})
    node = otp_start(otp.Supervisor("root", children=[child]))
    store = node.ref(SavedStore, "saved", key="k", timeout=60)
    assert results(store) == results(Store())
    once = node.ref(SavedStore, "saved", key="k", request_id="r", timeout=60)
    assert once.pair("bob") == once.pair(user="bob") == "('bob',) {}"
    store.plan()
    eventually(lambda: store.noted() == repr(Order(1)))


def test_a_decorator_that_hides_the_kind_of_a_method_is_explained(one):
    _, store = one(Store)
    with pytest.raises(TypeError, match=r"is a coroutine.*functools.wraps"):
        store.hidden()
    with pytest.raises(TypeError, match=r"is a generator.*functools.wraps"):
        store.hidden_items()


@pytest.mark.long
def test_a_generator_streams_through_an_async_decorator_and_takes_no_values(one, in_asyncio):
    node, store = one(AsyncStore)
    items = store.count(3)
    assert next(items) == 0
    with pytest.raises(TypeError, match="cannot send"):
        items.send(9)
    assert list(items) == [1, 2]

    async def main(client):
        await client.ref(AsyncStore, "shop", timeout=60).count(3).asend(9)

    with pytest.raises(TypeError, match="cannot send"):
        in_asyncio(node, main)


@pytest.mark.long
def test_a_class_that_travels_by_value_keeps_its_partial_methods(otp_start):
    class Local(otp.Actor):
        def power(self, base, exponent):
            return base**exponent

        square = functools.partialmethod(power, exponent=2)

    node = otp_start(otp.Supervisor("root", children=[otp.ChildSpec("local", Local)]))
    assert node.ref(Local, "local", timeout=60).square(3) == 9
