"""Many values are compared together, with the same result as one by one."""

import copy
import dataclasses
import itertools
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

import msgspec
import pytest

from otp.durable.classes.state import Loaded
from otp.values import compare
from otp.values.compare import BULK_MIN, same
from tests.otp.values.samples import BONN, SAMPLES, TWICE, Money, Size, saved, with_field


@dataclasses.dataclass
class Line:
    price: float


@dataclasses.dataclass(slots=True)
class Slim:
    part: Any = dataclasses.field(compare=False)


class Packed(msgspec.Struct):
    part: Any


class Named(NamedTuple):
    part: Any


@pytest.importorskip("attrs").define
class Defined:
    part: Any


def with_extra(part):
    line = Line(1.0)
    line.extra = part
    return line


NOON = datetime(2027, 1, 1, 12, tzinfo=UTC)
LOOKALIKES = [
    *(1, 1.0, True, 2, Decimal(1), Decimal(2), float("nan"), None, "s", Size.SMALL, UUID(int=1)),
    *({1}, {True}, {1.0}, {2}, [1], (1,), [1, 1], [], {1: 1}, {True: 1}, {1: True}),
    *(NOON, NOON.replace(fold=1), NOON.astimezone(TWICE.tzinfo), TWICE, TWICE.replace(fold=0)),
    *(date(2027, 1, 1), Money(1), Money(2), BONN),
]
WRAPPERS = [lambda part: part, lambda part: {"a": part}, Line, Slim, Packed, Named, Defined]


@pytest.mark.long
@pytest.mark.parametrize("wrap", [*WRAPPERS, with_extra])
def test_one_difference_among_many_values_counts_as_it_does_alone(wrap):
    for one, other, exactly in itertools.product(LOOKALIKES, LOOKALIKES, (False, True)):
        sent, got = wrap(one), wrap(copy.deepcopy(other))
        for rest in ([wrap(one)] * BULK_MIN, [wrap(one), "text"] * BULK_MIN):
            expected = same(sent, got, exactly)
            assert same([*rest, sent], [*rest, got], exactly) == expected, (sent, got)


def test_items_that_have_moved_to_a_neighbour_are_a_difference():
    assert not same([[1], [1]] * BULK_MIN, [[1, 1], []] * BULK_MIN)
    numbers = range(BULK_MIN)
    assert not same(dict.fromkeys(numbers), dict.fromkeys(reversed(numbers)))


def test_all_kinds_of_values_equal_their_copies_in_bulk():
    for name, (_, value) in SAMPLES.items():
        assert same([value] * BULK_MIN, [copy.deepcopy(value)] * BULK_MIN), name


def test_a_change_does_not_compare_each_record_in_python(monkeypatch):
    cls = with_field(list[Line], [])
    loaded = Loaded(cls, saved(cls, [Line(number) for number in range(200)]))
    assert loaded._nested is None
    loaded.object.value[0].price += 1
    calls = []
    monkeypatch.setattr(compare, "same", lambda *values: calls.append(1) or same(*values))
    assert loaded.changed_state()
    assert len(calls) < 5
