"""The actors of a ticket shop. An order holds its seats until it is paid, or until it expires."""

import os
from typing import Annotated

from pydantic import BaseModel, Field

import otp
import provider

SEATS = 40
PRICE_CENTS = 2500
HOLD_SECONDS = float(os.environ.get("HOLD_SECONDS", "120"))
Id = Annotated[str, Field(pattern=r"^[\w-]{1,64}$")]
Seat = Annotated[int, Field(ge=1, le=SEATS)]


class Purchase(BaseModel):
    show: Id
    seats: set[Seat] = Field(min_length=1)
    name: str = Field(min_length=1, max_length=100)


class Show(otp.Durable):
    """One key owns all seats of a show, so it cannot give a seat to two orders."""

    holders: dict[int, str] = {}  # noqa: RUF012 (each key gets its own copy)
    revenue_cents: int = 0

    def taken(self) -> set[int]:
        return set(self.holders)

    def hold(self, order: str, seats: set[int]) -> None:
        if are_free := seats.isdisjoint(self.holders):
            self.holders |= dict.fromkeys(seats, order)
        self.otp.later(Order, "orders", key=order, retry=True).held(are_free)

    def release(self, order: str) -> None:
        self.holders = {seat: holder for seat, holder in self.holders.items() if holder != order}

    def earn(self, cents: int) -> None:
        self.revenue_cents += cents  # a deferred call to a durable key takes effect once


class Order(otp.Durable):
    """Goes from placed to reserved, paying and paid, or ends as taken, declined or expired."""

    purchase: Purchase | None = None
    status: str = "unknown"
    cents: int = 0

    def read(self) -> tuple[str, int, Purchase | None]:
        return self.status, self.cents, self.purchase

    def place(self, purchase: Purchase) -> None:
        if self.purchase is None:  # the customer may repeat the request
            self.purchase = purchase
            self.status = "placed"
            self.cents = PRICE_CENTS * len(purchase.seats)
            self._show().hold(self.otp.key, purchase.seats)

    def held(self, were_free: bool) -> None:
        if were_free:
            self.status = "reserved"
            self.otp.later(
                Order, "orders", key=self.otp.key, name="expiry", after=HOLD_SECONDS, retry=True
            ).close("expired")
        else:
            self.close("taken")

    def pay(self) -> None:
        if self.status == "reserved":
            self.status = "paying"
            self.otp.later(Payments, "payments", retry=True).charge(self.otp.key, self.cents)

    def close(self, status: str) -> None:
        if self.status not in ("placed", "reserved", "paying"):
            return  # the result of a charge may arrive twice, or after the expiry
        self.status = status
        self.otp.cancel("expiry")
        if status == "paid":
            self._show().earn(self.cents)
        else:  # a charge may be on its way, or may have been made after a restored backup
            self.otp.later(Payments, "payments", retry=True).cancel(self.otp.key)
            self._show().release(self.otp.key)

    def _show(self) -> Show:
        assert self.purchase is not None
        return self.otp.later(Show, "shows", key=self.purchase.show, retry=True)


class Payments(otp.Actor):
    """A pool worker. Orders repeat their calls until they return, so it needs no retry loop."""

    call_timeout = 30

    def charge(self, order: str, cents: int) -> None:
        is_paid = provider.charge(order, cents)
        self.otp.ref(Order, "orders", key=order).close("paid" if is_paid else "declined")

    def cancel(self, order: str) -> None:
        provider.cancel(order)


class Session(otp.Actor):
    """The process of one visitor. Its basket survives a deploy, but not a crash."""

    basket: frozenset[int] = frozenset()

    def view(self, show: str, toggle: set[int]) -> dict[str, int | list[int]]:
        taken = self.otp.ref(Show, "shows", key=show).taken()
        self.basket = (self.basket ^ toggle) - taken
        return {"seats": SEATS, "taken": sorted(taken), "basket": sorted(self.basket)}

    def on_hand_over(self) -> frozenset[int]:
        return self.basket

    def on_take_over(self, basket: frozenset[int]) -> None:
        self.basket = basket
