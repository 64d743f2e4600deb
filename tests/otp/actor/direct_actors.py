"""Actors for the tests of direct handles. Their workers need not import pytest."""

import asyncio
import os
import signal

import otp
from otp.testing import eventually


def over_lane(handle):
    """Calls until the calls of a handle take a lane."""
    eventually(lambda: handle.route() == "lane", within=60)
    return handle


class Counted:
    """Counts how often it is pickled."""

    def __init__(self, size):
        self.size, self.pickles = size, 0

    def __reduce__(self):
        self.pickles += 1
        return bytes, (b"x" * self.size,)


class Book(otp.Actor):
    def __init__(self, key=None):
        self.notes = []

    def route(self):
        return "lane" if self.otp._process.lanes.unanswered else "mailroom"

    def lanes(self):
        return len(self.otp._process.lanes.direct)

    def pid(self):
        return os.getpid()

    def note(self, value):
        self.notes.append(value)

    def read(self):
        return self.notes

    def length(self, value):
        return len(value)

    def zeros(self, size):
        return bytes(size)

    def items(self):
        yield from range(3)

    def refuse(self):
        raise KeyError("no")

    def block(self, gate):
        return gate.wait()

    def block_if_on_a_lane(self, gate):
        if on_a_lane := self.route() == "lane":
            gate.wait()
        return on_a_lane

    def end(self, gate, how):
        gate.report()
        if how == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        raise otp.Stop("enough") if how == "stop" else SystemExit(3)


class AsyncBook(Book):
    async def idle(self):
        pass


class Relay(otp.Actor):
    """Runs a function with a direct handle of a worker."""

    def run(self, function, to, *args, timeout=60):
        return function(self.otp.ref(Book, to, direct=True, timeout=timeout), *args)


class Partner(Book):
    """Calls another partner directly, which also calls it."""

    def meet(self, to):
        self.other = over_lane(self.otp.ref(Book, to, direct=True, timeout=60))

    def route_to_other(self):
        return self.other.route()

    def ask(self, to):
        return self.otp.ref(Book, to, timeout=60).pid()


def routes(book):
    return {book.route() for _ in range(10)}


def first_lane(book):
    over_lane(book)
    return True


def count_to(book, count):
    over_lane(book)
    for number in range(count):
        (book.note.cast if number % 5 == 2 else book.note)(number)
    return book.read()


def end(book, gate, how):
    try:
        over_lane(book).end(gate, how)
    except otp.ServerDown as down:
        return down.reason
    return None


def block(book, gate):
    return over_lane(book).block(gate)


def block_on_a_lane(book, gate):
    """On a busy machine, the call after `over_lane` may take the mailroom again."""
    eventually(lambda: book.block_if_on_a_lane(gate), within=60)


def pid_after(book, gate):
    over_lane(book)
    gate.wait()
    return book.pid()


class Head(otp.Actor):
    """The chain is head, middle, tail and head again. Only its last two links are direct."""

    concurrency = 2

    async def begin(self, gate):
        return await self.otp.aio_ref(Middle, "middle", timeout=60).forward(gate)

    async def route(self):
        return Book.route(self)

    async def pid(self):
        return os.getpid()

    async def await_result(self, gate):
        self.result = asyncio.get_running_loop().create_future()
        gate.report()
        return await self.result

    async def deliver(self, value):
        self.result.set_result(value)


class Middle(otp.Actor):
    def forward(self, gate):
        return over_lane(self.otp.ref(Tail, "tail", direct=True, timeout=60)).call_back(gate)


class Tail(Book):
    def call_back(self, gate):
        head = over_lane(self.otp.ref(Head, "head", direct=True, timeout=60))
        gate.wait()
        return head.pid()
