"""A user's durable actors, written against 741cc1c4. Archives depend on each name and field."""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import enum
import uuid

import otp


class Plan(enum.Enum):
    FREE = "free"
    PAID = "paid"


@dataclasses.dataclass
class Owner:
    name: str
    id: uuid.UUID
    since: datetime.datetime
    limit: decimal.Decimal
    plan: Plan
    tags: set[str]
    cards: dict[int, bytes]


class Account(otp.Durable):
    balance: int = 0
    owner: Owner | None = None
    note: str = ""

    def deposit(self, amount: int) -> int:
        if amount < 0:
            raise ValueError("negative")
        self.balance += amount
        return self.balance

    def assign(self, owner: Owner) -> None:
        self.owner = owner

    def get_owner(self) -> Owner | None:
        return self.owner

    def write(self, note: str) -> None:
        self.note = note

    def read(self) -> str:
        return self.note

    def promise(self, to: str, amount: int, after: float) -> None:
        self.otp.later(Account, "accounts", key=to, after=after).deposit(amount)

    def close(self) -> None:
        self.otp.delete()


OWNER = Owner(
    "Zoë",
    uuid.UUID(int=7),
    datetime.datetime(2020, 2, 29, tzinfo=datetime.UTC),
    decimal.Decimal("10.50"),
    Plan.PAID,
    {"a", "b"},
    {1: b"\xff\x00"},
)
