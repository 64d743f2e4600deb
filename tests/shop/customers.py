"""Customers who compete for seats over HTTP, and remember what they were told."""

from __future__ import annotations

import http.client
import itertools
import json
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from typing import Any, NamedTuple

from tests.shop.audit import PRICE_CENTS, Answer, order_of
from tests.shop.deployment import PATIENCE_SECONDS

CUSTOMERS = 3
PAUSE_SECONDS = 0.08
ATTEMPTS_MAX = 10
ORDERS_PER_SHOW = 25
CALL_SECONDS = 4.5
"""A request that fails later than this has timed out, as it may on a busy machine."""
IDLE_SECONDS = 25
"""A session that is unused for longer may have stopped."""


class Complaint(NamedTuple):
    """Something that only an accident between these times can excuse."""

    text: str
    began: float
    ended: float


class _Failed(Exception):
    """A request may or may not have had its effect."""


class Customers:
    def __init__(self, ports: list[int], seed: int) -> None:
        self.answers: list[Answer] = []
        self.complaints: list[Complaint] = []
        self.failures: list[Complaint] = []  # all requests without a good answer
        self.visits = [0] * CUSTOMERS
        self._ports = ports
        self._randoms = [random.Random(f"{seed}/{number}") for number in range(CUSTOMERS)]
        self._numbers = itertools.count()
        self._leaving = threading.Event()
        self._running: list[Future[None]] = []

    @contextmanager
    def shopping(self) -> Iterator[None]:
        self._leaving.clear()
        with ThreadPoolExecutor(CUSTOMERS) as threads:
            self._running = [threads.submit(self._shop, number) for number in range(CUSTOMERS)]
            try:
                yield
            finally:
                self._leaving.set()
        self.raise_errors()

    def raise_errors(self) -> None:
        for customer in self._running:
            if customer.done():
                customer.result()

    def _shop(self, customer: int) -> None:
        choices = self._randoms[customer]
        basket: set[int] | None = None
        seen_at = 0.0
        while not self._leaving.is_set():
            port = choices.choice(self._ports)  # every node must show the same basket
            seat = choices.randint(1, 40)
            began = time.monotonic()
            try:
                view = self._ask(port, "POST", f"/shows/unsold/sessions/{customer}", [seat])
            except _Failed:
                basket = None
            else:
                is_alive = time.monotonic() - seen_at < IDLE_SECONDS
                if basket is not None and is_alive and {*view["basket"]} != basket ^ {seat}:
                    self._complain(f"basket {basket ^ {seat}} became {view['basket']}", seen_at)
                basket = {*view["basket"]}
                seen_at = began
            with suppress(_Failed):
                self._buy(choices)
                self.visits[customer] += basket is not None

    def _buy(self, choices: random.Random) -> None:
        number = next(self._numbers)
        id = f"o{number}"
        seats = choices.sample(range(1, 41), choices.randint(1, 3))
        purchase = {"show": f"s{number // ORDERS_PER_SHOW}", "seats": seats, "name": "Zoë"}
        began = time.monotonic()
        self._insist(choices, "PUT", f"/orders/{id}", purchase)
        order = order_of(purchase, "placed", PRICE_CENTS * len(seats))
        self.answers.append(Answer(id, order, began, time.monotonic()))
        if choices.random() < 0.1:  # a double click
            self._insist(choices, "PUT", f"/orders/{id}", purchase)
        began = time.monotonic()
        if self._read(choices, id) == "reserved" and choices.random() < 0.8:
            self._insist(choices, "PUT", f"/orders/{id}/payment")
            paying = order._replace(status="paying")
            self.answers.append(Answer(id, paying, began, time.monotonic()))
        age = choices.randrange(choices.choice([10, number + 1]))  # old ones need an upgrade
        self._read(choices, f"o{number - age}")

    def _read(self, choices: random.Random, id: str) -> str:
        began = time.monotonic()
        if (found := self._insist(choices, "GET", f"/orders/{id}")) is None:
            return "unknown"
        self.answers.append(Answer(id, order_of(**found), began, time.monotonic()))
        return found["status"]

    def _insist(self, choices: random.Random, method: str, path: str, body: Any = None) -> Any:
        for _ in range(ATTEMPTS_MAX):
            with suppress(_Failed):
                return self._ask(choices.choice(self._ports), method, path, body)
        raise _Failed

    def _ask(self, port: int, method: str, path: str, body: Any) -> Any:
        if self._leaving.wait(PAUSE_SECONDS):
            raise _Failed
        began = time.monotonic()
        request = f"{method} :{port}{path}"
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", port, PATIENCE_SECONDS)) as web:
                data = None if body is None else json.dumps(body)
                web.request(method, path, data, {"Content-Type": "application/json"})
                reply = web.getresponse()
                text = reply.read()
        except ConnectionRefusedError:
            self._complain(f"{request} was refused", began)
            raise self._failed(f"{request} was refused", began) from None
        except ConnectionError, http.client.IncompleteRead:
            # A stopping uvicorn closes connections that it has not read.
            raise self._failed(f"{request} lost its connection", began) from None
        if reply.status == 503:
            if time.monotonic() - began < CALL_SECONDS:
                self._complain(f"{request} got 503", began)
            raise self._failed(f"{request} got 503", began)
        assert reply.status in (200, 202, 404), f"{request} got {reply.status}: {text!r}"
        return None if reply.status == 404 else json.loads(text)

    def _failed(self, text: str, began: float) -> _Failed:
        self.failures.append(Complaint(text, began, time.monotonic()))
        return _Failed()

    def _complain(self, text: str, began: float) -> None:
        self.complaints.append(Complaint(text, began, time.monotonic()))
