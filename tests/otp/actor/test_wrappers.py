"""Pools, `otp call` and probes take into account what a decorator does with the arguments."""

from __future__ import annotations

import functools
import operator

import msgspec
import pytest

import otp
from otp.core.protocol.frames import MSGPACK
from otp.worker.methods import load_call, methods_of
from tests.otp.actor.decorated_actors import caches, supplies_first, supplies_keyword


def plain(self, user="ann", page=0):
    return user


def with_session(self, session, user="ann", page=0):
    return user


def wrapping(make):
    return lambda function: functools.wraps(function)(make(function))


def async_supplier(function):
    async def wrapper(self, *args, **kwargs):
        async with self.sessions(function.__name__) as session:
            return await function(self, session, *args, **kwargs)

    return wrapper


def actor_with(method):
    return type("Subject", (otp.Actor,), {"visit": method})


def run(cls, body):
    method, arguments = load_call(methods_of(cls), MSGPACK, body)
    return method.run(cls(), arguments)


forwards = wrapping(lambda f: lambda *a, **k: f(*a, **k))  # noqa: PLW0108


@pytest.mark.parametrize(
    ("function", "hashed"),
    [
        (forwards(plain), "bob"),
        (supplies_first(with_session), "bob"),
        (functools.cache(forwards(supplies_first(with_session))), "bob"),
        (classmethod(supplies_first(with_session)), "bob"),
        (staticmethod(wrapping(lambda f: lambda *a: f(id, *a))(plain)), "bob"),
        (wrapping(async_supplier)(with_session), "bob"),
        (wrapping(lambda f: lambda s, user, page: f(s, 0, user, page))(with_session), "bob"),
        (wrapping(lambda f: lambda s, *a: operator.call(f, s, *a))(plain), "bob"),
        (wrapping(lambda f: lambda s, *a: f(s, *a) if s else f(s, 0, *a))(plain), "bob"),
        (wrapping(lambda f: lambda s, token, *a: f(s, *a))(plain), None),
    ],
)
def test_a_pool_sees_the_argument_that_the_function_gets_or_none(function, hashed):
    cls = actor_with(function)
    method = methods_of(cls)["visit"]
    _, body = method.dump_call(method.bind(("bob", 2), {}), is_local=False)
    fields = msgspec.msgpack.decode(body)
    assert (fields["otp.defaults"] | fields).get("user") == hashed
    assert method.is_async or run(cls, body) == cls().visit("bob", 2)


@pytest.mark.parametrize(
    "function",
    [
        caches(plain),
        forwards(caches(supplies_first(with_session))),
        wrapping(lambda f: lambda *a, **k: a[0] and a[0] and k["user"] and f(*a, **k))(plain),
        wrapping(lambda f: lambda *a, user, **k: a[0] and f(*a, user=user, **k))(plain),
    ],
)
def test_a_call_with_only_names_takes_the_form_that_the_decorator_reads(function):
    cls = actor_with(function)
    for user in ("bob", "eve"):
        assert run(cls, msgspec.msgpack.encode({"type": "visit", "user": user})) == user


class Probed(otp.Actor):
    first = supplies_first(with_session)
    keyword = supplies_keyword(with_session)
    forwarded = forwards(with_session)
    cached = functools.cache(with_session)


@pytest.mark.long
def test_a_probe_may_name_a_method_whose_argument_a_decorator_supplies(start):
    def child(name):
        return otp.ChildSpec(name, Probed, ready=otp.Ready(call=name))

    start(child("first"), child("keyword"))
    for name in ("first", "keyword"):
        otp.check(otp.Supervisor("root", children=[child(name)]))
    for name in ("forwarded", "cached"):
        with pytest.raises(otp.SpecError, match="without arguments"):
            otp.check(otp.Supervisor("root", children=[child(name)]))
