"""Without a pickle, an exception keeps every attribute that a field could hold."""

import dataclasses
import enum
from collections import defaultdict
from datetime import date, timedelta
from decimal import Decimal
from uuid import UUID

import attrs
import msgspec
import numpy as np
import pydantic
import pytest

import otp
from otp.core import codec
from otp.testing import DurableKit
from otp.values.compare import same
from tests.otp.values.samples import SAMPLES

BUILT = []


class Access(enum.Flag):
    READ = 1
    WRITE = 2


@dataclasses.dataclass(frozen=True, slots=True)
class Line:
    price: Decimal

    def __post_init__(self):
        BUILT.append(self)


class Total(msgspec.Struct, frozen=True):
    price: Decimal


class Checked(Total, frozen=True):
    __post_init__ = Line.__post_init__


@attrs.frozen
class Tax:
    price: Decimal
    __attrs_post_init__ = Line.__post_init__


class Bill(pydantic.BaseModel):
    price: Decimal

    def model_post_init(self, context):
        BUILT.append(self)


@dataclasses.dataclass
class Lease:
    def __del__(self): ...


@dataclasses.dataclass
class Recipe:
    def __reduce__(self):
        return list, ()


class Refused(Exception):
    def __init__(self, value):
        super().__init__("no")
        self.value = value
        self.missing = Decimal("1.50")


def sent(error):
    return codec.to_exception(codec.to_failure(error), what="call", to="a")


VALUES = {name: value for name, (_, value) in SAMPLES.items()} | {
    "simple": [Decimal("1.50"), UUID(int=7), date(2027, 1, 2), timedelta(-1, 2, 3), bytearray(2)],
    "flags": {(1, 2): Access.READ | Access.WRITE},
    "records": {cls(Decimal(1)) for cls in (Line, Total, Tax)},
    "bill": Bill(price=1),
}


@pytest.mark.parametrize("name", VALUES)
def test_an_attribute_arrives_and_no_constructor_runs(name):
    BUILT.clear()
    got = sent(Refused(VALUES[name])).value
    assert same(VALUES[name], got)
    assert not BUILT


def test_arguments_and_causes_keep_their_objects():
    error = KeyError(UUID(int=7))
    error.__cause__ = ExceptionGroup("all", [Refused(None)])
    got = sent(error)
    assert got.args == error.args
    assert got.__cause__.exceptions[0].missing == Decimal("1.50")


def test_an_unusable_attribute_costs_no_other():
    unknown = dataclasses.make_dataclass("Unknown", [])()
    circle = [Decimal(1)]
    circle += [circle, circle]
    for value in (object(), unknown, circle, np.zeros(1 << 18), Lease(), Recipe(), Checked(1)):
        assert vars(sent(Refused(value))) == {"missing": Decimal("1.50")}


def test_data_cannot_choose_a_class_to_call():
    assert sent(Refused(defaultdict(Lease))).value.default_factory is None


class Account(otp.Durable):
    def withdraw(self, size: int) -> None:
        raise Refused(bytearray(size))


def test_a_durable_exception_keeps_its_class_even_if_its_objects_do_not_fit():
    account = DurableKit({"a": Account}).ref(Account, "a", key="ann")
    with pytest.raises(Refused) as caught:
        account.withdraw(1)
    assert caught.value.missing == Decimal("1.50")
    with pytest.raises(Refused):
        account.withdraw((1 << 20) - 100)
