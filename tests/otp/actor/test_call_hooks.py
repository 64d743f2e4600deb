"""Hooks carry headers from a caller into a method."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from http import HTTPMethod
from types import SimpleNamespace

import msgspec
import pytest

import otp
from otp.core.protocol.frames import MSGPACK
from otp.testing import eventually
from otp.worker.hooks.call_hooks import active_hooks, headers_for
from otp.worker.hooks.headers import HEADERS_BYTES_MAX
from otp.worker.hooks.scope import HookScope, ScopeFailed
from otp.worker.methods import load_call, methods_of
from tests.otp.actor.actors import Order
from tests.otp.actor.decorated_actors import Store
from tests.otp.actor.hooked_actors import HOOK, AsyncDesk, Desk, SavedDesk, Tenant, own, tenant
from tests.otp.durable.memory_shard import MemoryShard
from tests.support.ports import free_ports
from tests.system.help import key_file

both_kinds = pytest.mark.parametrize("cls", [Desk, pytest.param(AsyncDesk, marks=pytest.mark.long)])


@pytest.fixture(autouse=True)
def hooked():
    otp.add_hook(HOOK)
    token = tenant.set("")
    yield
    tenant.reset(token)
    active_hooks.clear()


def hook_with(**methods):
    return SimpleNamespace(**{"send": HOOK.send, "run": HOOK.run, **methods})


@both_kinds
def test_each_call_cast_and_stream_has_only_its_own_headers(one, cls):
    _, desk = one(cls)
    streams = []
    for name in ("a", "b", ""):
        tenant.set(name)
        assert desk.who() == desk.who(Order(1)) == name
        desk.note.cast()
        streams.append(desk.items())
    assert [next(stream) for stream in streams * 2] == ["a", "b", ""] * 2
    assert desk.notes() == ["a", "b", ""]
    assert not any("items" in line for line in desk.ended())
    streams[0].close()
    assert list(streams[1]) == ["b"]
    assert {f"{cls.__name__}.items {name}" for name in "ab"} <= set(desk.ended())
    streams[2].close()
    assert [desk.count(), desk.count()] == ([1, 2] if cls is Desk else [1, 1])


@both_kinds
def test_a_failing_hook_is_one_error_and_no_crash(one, cls):
    _, desk = one(cls)
    for name, step in (("fails in send", "send"), ("fails before", "run"), ("fails after", "run")):
        tenant.set(name)
        for call in (desk.note, lambda: list(desk.items())):
            with pytest.raises(otp.HookFailed) as caught:
                call()
            assert caught.value.hook == f"Tenant.{step}"
            assert caught.value.processed == (name == "fails after")
            assert type(caught.value.__cause__) is KeyError
    for name in ("fails after", "a"):
        tenant.set(name)
        with pytest.raises(ValueError, match="of the method"):
            desk.fail()
    with pytest.raises(otp.RemoteError):
        desk.call_another()
    tenant.set("fails before")
    desk.note.cast()
    otp.remove_hook(HOOK)
    assert desk.notes() == ["fails after"]


def test_hooks_nest_in_order_and_outer_ones_end_if_an_inner_one_fails():
    log = []

    def logging(name):
        @contextmanager
        def run(method, headers):
            log.append(name)
            try:
                yield
            finally:
                log.append((name, own.get()))

        return hook_with(run=run)

    for hook in (logging("outer"), logging("inner")) * 2:
        otp.add_hook(hook)
    own.reset(HookScope("A.b", {}).call(lambda: own.set(7)))
    assert log == ["outer", "inner", ("inner", 7), ("outer", 7)]
    otp.add_hook(hook_with(run=lambda *_: None))
    with pytest.raises(ScopeFailed, match="context manager"):
        HookScope("A.b", {}).call(log.clear)
    assert log[4:] == ["outer", "inner", ("inner", 0), ("outer", 0)]


@pytest.mark.parametrize(
    "hook", [Tenant, print, hook_with(send=asyncio.wait), hook_with(run=Tenant.run.__wrapped__)]
)
def test_a_wrong_hook_is_refused(hook):
    with pytest.raises(TypeError, match="add_hook"):
        otp.add_hook(hook)


@pytest.mark.parametrize("wrong", [{"a": 1}, {1: "a"}, {"a": "é" * (HEADERS_BYTES_MAX // 2)}, 5])
def test_both_ends_refuse_invalid_headers(wrong):
    otp.add_hook(hook_with(send=lambda _, headers: headers.update(wrong)))
    with pytest.raises(otp.HookFailed):
        headers_for("A.b")
    body = msgspec.msgpack.encode({"type": "who", "otp.defaults": {"otp.headers": wrong}})
    with pytest.raises(msgspec.ValidationError, match="header"):
        load_call(methods_of(Desk), MSGPACK, body)


def test_send_may_make_a_call_and_use_an_enum():
    otp.add_hook(hook_with(send=lambda _, to: to.update(headers_for("C.d"), a=HTTPMethod.GET)))
    assert repr(headers_for("A.b")) == "{'a': 'GET'}"


@pytest.mark.parametrize("is_local", [True, False, None])
def test_a_decorated_method_gets_its_headers_and_its_keywords(is_local):
    method = methods_of(Store)["mixed"]
    args = (1, 2, Order(3))
    sent = method.dump_call(method.bind(args, {"z": 1}), is_local=is_local, headers={"a": "b"})
    _, arguments = load_call(methods_of(Store), *sent)
    assert arguments.headers == {"a": "b"}
    assert method.run(Store(), arguments) == Store().mixed(*args, z=1)


def test_a_request_id_remembers_neither_headers_nor_a_failed_hook():
    shard = MemoryShard(SavedDesk)
    for name in ("fails before", "fails after"):
        tenant.set(name)
        with pytest.raises(otp.HookFailed) as caught:
            shard.call("k", "note", request_id="r")
        assert not caught.value.processed
    for name in ("a", "b", ""):
        tenant.set(name)
        shard.call("k", "note", request_id="r")
    assert shard.call("k", "notes") == ["a"]


@pytest.mark.long
def test_headers_reach_pools_other_nodes_and_deferred_calls(otp_start, tmp_path, in_asyncio):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    key = key_file(tmp_path)

    def start(name, *children):
        tree = otp.Supervisor("root", children=list(children))
        setup = "tests.otp.actor.hooked_actors:setup"
        return otp_start(
            tree, name=name, listen=peers[name], peers=peers, authkey_file=key, setup=setup
        )

    start("b", otp.ChildSpec("desk", Desk, ready=otp.Ready(call="probe")))  # probes skip hooks
    node = start(
        "a",
        otp.Pool("pool", AsyncDesk, size=2, hash_by="user"),
        otp.ChildSpec("saved", SavedDesk, durable={"dir": str(tmp_path / "data")}),
    )
    far = node.ref(Desk, "desk@b", timeout=60)
    saved = node.ref(SavedDesk, "saved", key="k", timeout=60)
    tenant.set("x" * (HEADERS_BYTES_MAX - len("tenant")))
    assert node.ref(AsyncDesk, "pool", timeout=60).who(Order(1)) == tenant.get()
    assert far.who() == saved.who() == next(far.items()) == tenant.get()
    saved.plan("fails once")
    eventually(lambda: saved.notes() == far.notes() == ["fails once"])

    async def ask(client, name):
        tenant.set(name)
        return await client.ref(AsyncDesk, "pool", timeout=60).who(user=name)

    assert in_asyncio(node, lambda c: asyncio.gather(*(ask(c, n) for n in "abc"))) == list("abc")
