"""The usual call takes the short path, and nothing but a traceback shows it."""

from __future__ import annotations

import pytest

import otp
import otp.sys
from otp.client.client import Client
from otp.core.protocol import short_path
from otp.core.protocol.frames import TRUSTED
from otp.core.protocol.singleton_addresses import SingletonAddresses
from otp.testing import eventually
from otp.worker.handles import Invocation, SavedInvocation
from otp.worker.methods import methods_of
from tests.otp.actor.actors import Number, Shop
from tests.otp.actor.usual_actors import Token, Usual

SCALARS = [None, True, 0, -(2**63), -0.0, "", "é" * 200, b"x" * 900]
OTHERS = [2**70, "\udc80", "x" * 2000, b"x" * 10**6, Number(1), (1,), {1: {2}}, bytearray(3)]


@pytest.fixture
def usual(start):
    """The node and a handle. The connection exists, and the actor waits for the next call."""
    node = start(otp.ChildSpec("usual", Usual))
    handle = node.ref(Usual, "usual", timeout=60)
    handle.echo(0)
    return node, handle


def test_the_usual_call_takes_the_short_path_unless_that_is_off(usual, call_path, monkeypatch):
    _, handle = usual
    calls, call_short = [], Client._call_short
    monkeypatch.setattr(Client, "_call_short", lambda *args: calls.append(1) or call_short(*args))
    is_short = call_path == "short"

    def in_actor():
        return "_handle_lone_calls" in handle.functions()

    # A call that arrives before the actor waits again is not the usual one.
    assert eventually(in_actor, within=60) if is_short else not in_actor()
    assert bool(calls) == is_short


def test_a_short_body_is_that_of_the_long_path():
    def call(value, to="usual"):
        return Invocation(methods_of(Usual)["echo"], to, {"value": value})

    for to in ("usual", "usual@a"):
        for value in SCALARS:
            encoding, body = call(value).dump("a")
            assert encoding == TRUSTED
            assert call(value, to).short_body(to, "a", None) == (body if short_path.IS_ON else b"")
    assert not any(call(value).short_body("usual", "a", None) for value in OTHERS)


def test_a_call_that_needs_more_has_no_short_body():
    def body(name="echo", to="shop", node="a", singletons=None, kind=Invocation, **changes):
        call = kind(methods_of(Shop)[name], to, {})
        for field, value in changes.items():
            setattr(call, field, value)
        return call.short_body(to, node, singletons)

    assert bool(body()) == short_path.IS_ON
    assert not any(body(name) for name in ("count", "cached", "send"))
    assert not any(body(to=to) for to in ("shop@b", "via:shops:1", "x" * 2000))
    assert not body(node="")
    assert not body(singletons=SingletonAddresses(frozenset({"shop"})))
    assert not body(kind=SavedInvocation)
    assert not body(is_far=True)
    assert not body(_headers={"user": "ann"})
    assert not body(_to="another")


def test_values_at_the_limits_arrive_and_are_counted(usual):
    node, handle = usual
    before = node.call("usual", otp.sys.Statistics(), timeout=60)
    for value in SCALARS + OTHERS:
        result = handle.echo(value)
        assert (type(result), repr(result)) == (type(value), repr(value))
    after = node.call("usual", otp.sys.Statistics(), timeout=60)
    messages = len(SCALARS + OTHERS) + 1
    assert after.messages_in - before.messages_in == messages
    assert after.messages_out - before.messages_out == messages
    assert after.waiting_bytes == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "work", ["timer", "due timer", "continuation", "Timeout", "message", "hibernation"]
)
def test_what_a_call_leaves_is_done_without_another_message(usual, gate, work):
    _, handle = usual
    handle.report_to(gate)
    handle.leave(work)
    gate.arrived()
    assert handle.notes()[0] == work


@pytest.mark.long
def test_a_waiting_actor_keeps_no_argument_alive(usual, gate):
    _, handle = usual
    handle.report_to(gate)
    handle.drop(Token())
    gate.arrived()


@pytest.mark.long
def test_a_fork_ends_when_it_returns_from_the_method(usual):
    _, handle = usual
    assert [handle.fork(), handle.echo(1)] == [0, 1]


@pytest.mark.long
def test_a_suspended_actor_takes_no_call(usual):
    node, handle = usual
    node.call("usual", otp.sys.Suspend(), timeout=60)
    with pytest.raises(otp.CallTimeout):
        node.ref(Usual, "usual", timeout=0.1).echo(1)
    node.call("usual", otp.sys.Resume(), timeout=60)
    assert handle.echo(2) == 2


@pytest.mark.long
def test_a_trace_shows_the_usual_call_and_its_reply(usual, start, gate):
    node, handle = usual
    start(otp.ChildSpec("reader", Usual))
    node.ref(Usual, "reader", timeout=60).report_to(gate)
    node.call("usual", otp.sys.Trace(messages=2, to="reader"), timeout=60)
    handle.echo(1)
    gate.arrived(2)


@pytest.mark.long
def test_a_wrapper_of_call_sees_every_call(usual, monkeypatch):
    node, _ = usual
    seen, call = [], Client.call
    monkeypatch.setattr(Client, "call", lambda *a, **k: seen.append(a[1]) or call(*a, **k))
    handle = node.ref(Usual, "usual", timeout=60)
    assert [handle.echo(1), handle.echo(2), seen] == [1, 2, ["usual", "usual"]]
