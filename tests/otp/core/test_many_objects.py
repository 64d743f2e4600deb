"""Many objects of one class are pickled with less work, and with the same result."""

from __future__ import annotations

import copyreg
import dataclasses
import functools
import importlib
import io
import pickle
import random
from collections import ChainMap
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Any, ForwardRef, NamedTuple, ParamSpec
from unittest.mock import patch

import cloudpickle
import pytest

from otp.core import pickling, script, script_pickler
from otp.core.pickled import dump_inheritable
from otp.core.script_pickler import Pickler


@dataclasses.dataclass(frozen=True, slots=True)
class Order:
    number: int


class Point(NamedTuple):
    x: int


class Plain:
    def __init__(self, value: Any) -> None:
        self.value = value


class Proxy(Plain):
    @property
    def __class__(self):
        return type(self.value)

    def __getattr__(self, name):
        return getattr(self.value, name)

    def __reduce_ex__(self, protocol):
        return int, ()


class Registry(type):
    pass


class Registered(metaclass=Registry):
    pass


Level = Enum("Level", {f"L{n}": n for n in range(20)})
P = ParamSpec("P")


@functools.cache
def cached() -> None:
    pass


@pytest.fixture(autouse=True)
def _with_reducers_of_multiprocessing() -> None:
    importlib.import_module("multiprocessing.connection")


def dumped(value: Any) -> tuple[bytes, set[str]]:
    """Returns a pickle, and the names of the variables that it needs."""
    file = io.BytesIO()
    pickler = Pickler(file, protocol=5)
    dump_inheritable(pickler, value)
    return file.getvalue(), {name for _, name in pickler.needs(script.current())}


@pytest.mark.parametrize("kind", [Order, Point, Plain, Level, Decimal])
def test_only_the_first_object_of_a_class_is_examined(kind) -> None:
    with patch.object(Pickler, "_reduce_any", autospec=True, return_value=NotImplemented) as reduce:
        dumped([kind(n) for n in range(20)])
    assert [type(call.args[1]) for call in reduce.call_args_list].count(kind) == 1


@pytest.mark.parametrize("dump", [dumped, pickling.dumps_by_name])
def test_a_class_without_a_reducer_is_not_looked_up_by_trial_and_error(dump) -> None:
    with patch.object(ChainMap, "__missing__", side_effect=KeyError) as missing:
        assert dump(date(2020, 1, 1))
    missing.assert_not_called()


PAIRS = {
    "class": lambda: [Order, type("Local", (), {})],
    "class with a metaclass": lambda: [Registered, Registry("Local", (), {})],
    "function": lambda: [dumped, lambda: 1],
    "cache": lambda: [cached, functools.cache(lambda: 1)],
    "generator": lambda: [random.Random(1), random.random.__self__],
    "constant": lambda: [
        type(dataclasses._HAS_DEFAULT_FACTORY)(),
        dataclasses._HAS_DEFAULT_FACTORY,
    ],
    "forward reference": lambda: [ForwardRef("Order"), ForwardRef("Point")],
    "generic alias": lambda: [list[int], list["Order"]],
    "proxy": lambda: [Proxy(1), Proxy(ForwardRef("Order"))],
}
PAIRS["type parameter"] = lambda: [P, ParamSpec("Local")]


@pytest.mark.parametrize("name", PAIRS)
def test_an_ordinary_object_does_not_hide_a_special_one_of_its_class(name) -> None:
    pair = PAIRS[name]()
    with patch.object(script_pickler, "_is_data_class", return_value=False):
        expected = dumped(pair)
    assert dumped(pair) == expected


def test_a_named_global_object_stays_a_reference_after_others_of_its_class(monkeypatch) -> None:
    named = Plain(2)
    vars(named).update(__module__="__main__", __name__="named")
    monkeypatch.setitem(script.current().variables, "named", named)
    assert dumped([Plain(1), named])[1] == {"named"}


@pytest.mark.parametrize(
    ("table", "dump"),
    [
        (copyreg.dispatch_table, pickling.dumps_by_name),
        (copyreg.dispatch_table, lambda value: dumped(value)[0]),
        (cloudpickle.Pickler.dispatch_table, lambda value: dumped(value)[0]),
    ],
)
def test_a_reducer_counts_as_soon_as_it_is_registered(table, dump, monkeypatch) -> None:
    class Registers:
        def __reduce__(self):
            monkeypatch.setitem(table, Order, lambda order: (str, ("reduced",)))
            return int, ()

    assert pickle.loads(dump([Order(1), Registers(), Order(2)])) == [Order(1), 0, "reduced"]


class Forwarded:
    def __get__(self, instance, owner):
        return instance.value.__eq__


class Forwarding(Plain):
    __eq__ = Forwarded()
    __hash__ = None


def test_a_class_whose_eq_needs_an_instance_is_pickled():
    file = io.BytesIO()
    Pickler(file).dump([Forwarding(1), Forwarding(2)])
    assert pickle.loads(file.getvalue()) == [1, 2]
