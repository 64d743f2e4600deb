"""Actors with pydantic dataclasses, for which 0.3.0 has saved invalid values."""

from typing import Annotated

from pydantic import AfterValidator, Field
from pydantic.dataclasses import dataclass

import otp


@dataclass
class Line:
    count: int = Field(gt=0)
    cents: Annotated[int, AfterValidator(lambda euros: euros * 100)] = 0
    note: str = Field("", min_length=1)


class Printer(otp.Actor):
    printed = ""

    def add(self, line: Line) -> None:
        self.printed += repr(line)

    def get(self) -> str:
        return self.printed


class Order(otp.Durable):
    lines: list[Line] = []  # noqa: RUF012 (each key gets a copy)

    def add(self, line: Line) -> None:
        self.lines.append(line)

    def get(self) -> list[Line]:
        return self.lines

    def set_count(self, count: int) -> None:
        self.lines[0].count = count

    def pass_on(self, after: float) -> None:
        self.otp.later(Order, "orders", key="copy", after=after).add(self.lines[0])
        self.otp.later(Printer, "printer", after=after).add(self.lines[0])
