"""Context variables and `decimal` contexts in the methods, streams and hooks of an actor."""

from __future__ import annotations

import decimal
from contextvars import ContextVar

import pytest

import otp

user = ContextVar("user", default="nobody")


class Books(otp.Actor):
    def __init__(self, gate):
        self.gate = gate
        self.token = user.set("owner")
        decimal.getcontext().prec = 5

    def on_stop(self, reason):
        user.reset(self.token)  # raises in any other context
        self.gate.report()

    def seen(self):
        return user.get(), decimal.getcontext().prec

    def change(self, name, digits):
        decimal.getcontext().prec = digits
        user.set(name)

    def pages(self, name, digits):
        yield self.seen()
        token = user.set(name)
        decimal.getcontext().prec = digits
        try:
            while True:
                yield self.seen()
        finally:
            user.reset(token)
            self.gate.report()

    def stop(self):
        raise otp.Stop


class AsyncBooks(Books):
    async def change_with_a_job_waiting(self):
        self.change("ada", 2)
        self.otp.handle_info("look")

    def on_message(self, message):
        self.seen_by_next = self.seen()

    def both(self):
        return self.seen_by_next, self.seen()


@pytest.mark.parametrize("cls", [Books, AsyncBooks])
def test_each_stream_has_a_copy_of_the_context_until_it_is_closed(one, gate, cls):
    _, books = one(cls, gate=gate)
    ada = books.pages("ada", 2)
    bob = books.pages("bob", 3)
    assert [next(ada), next(ada)] == [("owner", 5), ("ada", 2)]
    assert [next(bob), next(bob)] == [("owner", 5), ("bob", 3)]
    assert [next(ada), books.seen()] == [("ada", 2), ("owner", 5)]
    ada.close()
    gate.arrived(1)
    books.stop.cast()
    gate.arrived(3)


@pytest.mark.long
def test_blocking_methods_share_one_context(one, gate):
    _, books = one(Books, gate=gate)
    books.change("ada", 2)
    assert books.seen() == next(books.pages("bob", 3)) == ("ada", 2)


@pytest.mark.long
def test_an_async_job_inherits_nothing_from_the_job_before_it(one, gate):
    _, books = one(AsyncBooks, gate=gate)
    books.change_with_a_job_waiting()
    assert books.both() == (("owner", 5), ("owner", 5))
