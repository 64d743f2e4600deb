"""Actors whose methods have decorators."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from typing import Any

import otp
from tests.otp.actor.actors import Order


class Session:
    """Stands for a value that cannot travel."""


def shows_call(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        function(self, *args, **kwargs)
        return f"{args} {kwargs}"

    return wrapper


def supplies_first(function):
    return functools.wraps(function)(lambda self, *a, **k: function(self, Session(), *a, **k))


def supplies_keyword(function):
    return functools.wraps(function)(lambda *a, **k: function(*a, **k, session=Session()))


def consumes(function):
    @functools.wraps(function)
    def wrapper(self, token, *args, times=1):
        return token + function(self, *args) * times

    return wrapper


def caches(function):
    results = {}

    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        if args not in results:
            results[args] = function(self, *args, **kwargs)
        return results[args]

    return wrapper


def only_positions(function):
    return functools.wraps(function)(lambda *args: function(*args))  # noqa: PLW0108


def hides(function):
    return lambda self: function(self)  # noqa: PLW0108


def awaits(function):
    @functools.wraps(function)
    async def wrapper(*args):
        return function(*args)

    return wrapper


class Methods:
    @shows_call
    def pair(self, user: str = "ann", type: int = 0) -> str: ...

    @shows_call
    def mixed(self, a: int, /, b: int = 2, *rest: Order, c: int = 3, **more: int) -> str: ...

    @supplies_first
    def load(self, session: Session, order: Order, user: str = "ann") -> str:
        return f"{order} {user}"

    @supplies_keyword
    def store(self, order: Order, session: Session) -> str:
        return repr(order)

    @consumes
    def guarded(self, order: Order) -> str:
        return repr(order)

    @only_positions
    def negate(self, n: int) -> int:
        return -n

    @supplies_first
    def broken(self, session: Session) -> None:
        raise TypeError("a bug")

    def _power(self, base: int, exponent: int) -> int:
        return base**exponent

    two_to = functools.partialmethod(_power, 2)
    square = functools.partialmethod(_power, exponent=2)

    @functools.singledispatchmethod
    def kind(self, value: Any) -> str:
        return "other"

    @kind.register
    def _(self, value: int) -> str:
        return "number"


class Store(Methods, otp.Actor):
    refuses = ()

    @hides
    async def hidden(self): ...

    @hides
    def hidden_items(self):
        yield 1


class AsyncStore(Methods, otp.Actor):
    refuses = ()

    @awaits
    def count(self, n: int) -> Iterator[int]:
        yield from range(n)


class SavedStore(Methods, otp.Durable):
    seen: str = ""

    def plan(self) -> None:
        self.otp.later(SavedStore, "saved", key=self.otp.key).note(Order(1))

    @supplies_first
    def note(self, session: Session, order: Order) -> None:
        self.seen = repr(order)

    def noted(self) -> str:
        return self.seen
