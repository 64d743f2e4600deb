"""A change that would not be read back is refused, although no saved byte shows it."""

# ruff: noqa: RUF012

from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

import pydantic
import pytest

import otp
from otp.durable.classes.state import Loaded
from otp.testing import DurableKit


@dataclass
class Line:
    notes: dict[str, Any] = field(default_factory=dict)


class Open(pydantic.BaseModel, extra="allow"):
    pass


class Order(otp.Durable):
    extras: dict[str, Any] = {}
    bare: dict = {}
    line: Line = Line()
    model: Open = Open()

    def _place(self, name: str) -> dict:
        places = {"line": self.line.notes, "model": self.model.model_extra}
        return places.get(name, getattr(self, name))

    def note(self, name: str) -> None:
        self._place(name)["price"] = "1.50"

    def convert(self, name: str) -> None:
        self._place(name)["price"] = Decimal("1.50")


@pytest.mark.parametrize("name", ["extras", "bare", "line", "model"])
def test_a_type_cannot_change_in_place_under_any(name):
    order = DurableKit({"orders": Order}).ref(Order, "orders", key="7")
    order.note(name)
    with pytest.raises(TypeError, match=f"Order.{name}"):
        order.convert(name)


def test_an_untyped_value_that_cannot_be_saved_can_be_read():
    class Odd(otp.Durable):
        extras: dict[str, Any] = {"pair": (1, 2)}

    assert Loaded(Odd, None).changed_state() is None


class Cart(otp.Durable):
    items: list[str] = []
    visits: int = 0

    def add(self) -> None:
        self.items.append("tea")
        self.visits += 1

    def read(self) -> list[str]:
        return self.items

    def close(self, then: str) -> None:
        self.visits = 1
        self.otp.later(Cart, "carts", key=self.otp.key).add()
        self.otp.delete()
        match then:
            case "assign":
                self.items = ["milk"]
            case "append":
                self.items.append("milk")
            case "assign the same":
                self.visits = 1
            case "timer":
                self.otp.later(Cart, "carts", key=self.otp.key, after=5).add()
            case "reset":
                self.items = []
            case "call another":
                self.otp.later(Cart, "carts", key="bob").add()
            case "delete again":
                self.visits = 5
                self.otp.delete()


@pytest.fixture
def kit():
    kit = DurableKit({"carts": Cart})
    kit.ref(Cart, "carts", key="ann").add()
    return kit


@pytest.mark.parametrize(
    ("then", "lost"),
    [
        ("assign", "Cart.items"),
        ("append", "Cart.items"),
        ("assign the same", "Cart.visits"),
        ("timer", "the timer 'add'"),
    ],
)
def test_a_change_after_delete_is_refused(kit, then, lost):
    with pytest.raises(TypeError, match=f"sets {lost} after"):
        kit.ref(Cart, "carts", key="ann").close(then)
    kit.advance(seconds=10)
    assert kit.state("carts", "ann").items == ["tea"]


@pytest.mark.parametrize("then", ["nothing", "reset", "call another", "delete again"])
def test_delete_works_if_it_loses_nothing(kit, then):
    kit.ref(Cart, "carts", key="ann").close(then)
    kit.advance(seconds=10)
    assert kit.ref(Cart, "carts", key="ann").read() == []
