"""The defaults of fields, and which values are saved."""

from __future__ import annotations

import collections
import dataclasses
import datetime
import enum
import uuid
from decimal import Decimal
from typing import Any, ClassVar

import msgspec
import pytest

import otp
from otp.durable.classes.state import Loaded

NOON = datetime.datetime(2030, 1, 1, 12, tzinfo=datetime.UTC)
PARIS = datetime.timezone(datetime.timedelta(hours=1))


@dataclasses.dataclass
class Point:
    x: int = 0


class Corner(Point):
    pass


class Colour(enum.Enum):
    RED = "red"


class Chain(msgspec.Struct):
    rest: Chain | None = None


def with_field(annotation, default=None, name="value"):
    return type("Box", (otp.Durable,), {"__annotations__": {name: annotation}, name: default})


def saved(cls, state=None, /, **fields):
    loaded = Loaded(cls, state)
    vars(loaded.object).update(fields)
    return loaded.changed_state()


def chain(length):
    first = None
    for _ in range(length):
        first = Chain(first)
    return first


# ---------------------------------------------------------------- values


@pytest.mark.parametrize(
    ("annotation", "first", "second"),
    [
        (float, 0.0, -0.0),
        (float, float("inf"), float("nan")),
        (Decimal, Decimal("1.1"), Decimal("1.10")),
        (int | None, 0, None),
        (Any, 1, True),
        (datetime.datetime, NOON, NOON.replace(tzinfo=None)),
        (datetime.datetime, NOON, NOON.astimezone(PARIS)),
        (set[tuple[int, str]], set(), {(1, "a")}),
        (dict[tuple[int, int], Colour], {}, {(1, 2): Colour.RED}),
        (Chain, chain(1), chain(20)),
    ],
)
def test_a_value_is_read_back_as_it_was(annotation, first, second):
    cls = with_field(annotation, first)
    assert repr(Loaded(cls, saved(cls, value=second)).object.value) == repr(second)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (int, 1 << 64),
        (float, (1 << 53) + 1),
        (str, "\ud800"),
        (Any, Decimal(1)),
        (Point, Corner(1)),
        (Chain, 5000),
    ],
)
def test_a_value_that_would_change_or_be_unreadable_is_refused(annotation, value):
    with pytest.raises(TypeError, match="would not be read back unchanged"):
        saved(with_field(annotation), value=chain(value) if annotation is Chain else value)


@pytest.mark.parametrize(
    ("annotation", "old", "new"),
    [
        (Any, [1], (1,)),
        (Any, "red", Colour.RED),
        (Point, Point(), Corner()),
        (Any, NOON, NOON.astimezone(PARIS)),
        (dict[str, int], {}, collections.Counter()),
    ],
)
def test_another_value_with_the_same_bytes_is_refused(annotation, old, new):
    cls = with_field(annotation)
    state = saved(cls, value=old)
    assert saved(cls, state, value=old) is None
    with pytest.raises(TypeError, match="would not be read back unchanged"):
        saved(cls, state, value=new)


def test_a_renamed_field_begins_with_its_default_and_the_old_value_stays():
    old, new = with_field(int, 0), with_field(int, 0, "amount")
    state = saved(old, value=5)
    assert Loaded(new, state).object.amount == 0
    assert Loaded(old, saved(new, state, amount=1)).object.value == 5


def test_a_subclass_saves_inherited_fields_with_its_own_defaults():
    base = with_field(int, 0)
    cls = type("Larger", (base,), {"__annotations__": {"more": str}, "more": "", "value": 7})
    assert Loaded(base, saved(cls, more="x")).object.value == 7


# ---------------------------------------------------------------- defaults


@pytest.mark.parametrize("field", [dataclasses.field, msgspec.field])
@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"default": 3}, "write `= 3`"),
        ({"default_factory": list}, "write `= []`; each key gets its own copy"),
        ({"default_factory": uuid.uuid4}, "a random id in a method"),
        ({}, "write the default directly"),
    ],
)
def test_the_error_for_field_says_what_to_write(field, options, advice):
    cls = with_field(Any, field(**options))
    (problem,) = cls._otp_durable_problems()
    assert problem.startswith("Box.value cannot use `field(...)`") and advice in problem
    with pytest.raises(TypeError) as raised:
        cls()
    assert str(raised.value) == problem


def test_a_dataclass_gets_one_error():
    cls = dataclasses.dataclass(with_field(list[int], dataclasses.field(default_factory=list)))
    (problem,) = cls._otp_durable_problems()
    assert "remove `@dataclass`" in problem


@pytest.mark.parametrize("shared", [[], Point(), Chain()])
def test_a_mutable_value_without_an_annotation_is_refused(shared):
    class Cart(otp.Durable):
        items = shared
        SIZES: ClassVar[list[int]] = [1]
        NAMES = ("a", "b")

    (problem,) = Cart._otp_durable_problems()
    assert problem.startswith("Cart.items is not a field")
