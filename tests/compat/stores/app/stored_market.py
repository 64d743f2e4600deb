"""A user's actors. Archives since 39bb7efe depend on their names and fields."""

import os
import sys
from decimal import Decimal
from pathlib import Path

import pydantic

import otp


def setup() -> None:
    sys.tracebacklimit = 0  # saved exceptions would have the paths of the machine that made them


class Short(Exception):
    def __init__(self, missing: Decimal) -> None:
        super().__init__("not enough")
        self.missing = missing


class Sign(pydantic.BaseModel, extra="allow"):
    text: str = pydantic.Field(alias="Text")


class Till(otp.Durable):
    cents: int = 0

    def add(self, cents: int) -> int:
        self.cents += cents
        return self.cents


class RenamedTill(otp.Durable):
    """A mistake: it has no `upgrade`."""

    amount: int = 0

    def add(self, cents: int) -> int:
        self.amount += cents
        return self.amount


class Stall(otp.Durable):
    sign: Sign | None = None

    def pay(self, cents: int, times: int) -> None:
        for _ in range(times):
            self.otp.later(Till, "tills", key="main", retry=True).add(cents)

    def hang(self, sign: Sign) -> None:
        self.sign = sign

    def get_sign(self) -> Sign | None:
        return self.sign

    def buy_sign(self) -> None:
        if self.sign is None:
            raise Short(Decimal("2.50"))


class Crier(otp.Actor):
    def fence(self) -> int:
        return int(os.environ["OTP_FENCE"])


SIGN = Sign(Text="Plums", text="an extra field with the name of a declared one")


class Painter(otp.Actor):
    refuses = (ValueError,)

    def paint(self, order: str, failures: int) -> int:
        """Fails so many times, and then returns the number of its try."""
        with open(f"{order}.tries", "a") as file:
            file.write("x")
        tries = len(Path(f"{order}.tries").read_text())
        if tries <= failures:
            raise ValueError("the paint is dry")
        return tries


class Order(otp.Durable):
    ends: tuple[str, ...] = ()

    def place(self, order: str, failures: int, attempts: int, pool: str) -> None:
        later = self.otp.later(Painter, pool, name="work", attempts=attempts, then=self.ended)
        later.paint(order, failures)

    def cancel(self) -> None:
        self.otp.cancel("work")

    def ended(self, outcome: otp.Outcome[int]) -> None:
        failure = "cancelled" if outcome.cancelled else "failed"
        self.ends += (f"try {outcome.result}" if outcome.ok else failure,)

    def read(self) -> tuple[str, ...]:
        return self.ends
