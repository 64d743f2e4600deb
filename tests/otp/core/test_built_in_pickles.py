"""Built-in values are pickled in fewer steps, with the same result."""

from __future__ import annotations

import copyreg
import enum
import multiprocessing
import pickle
from multiprocessing.context import get_spawning_popen

import msgspec
import pytest

import otp
from otp.core import codec, msgpack_check, pickling
from otp.core.protocol.frames import TRUSTED
from otp.worker.methods import methods_of


def test_built_in_values_need_no_preparation(monkeypatch):
    monkeypatch.delattr(pickling, "prepare")
    value = {"a": [1, 2.5, None, True], 2: (b"x", "\ud800"), 3: [{1}, frozenset("a"), 2**99]}
    assert pickling.dumps_by_name(value) == pickle.dumps(value, 5)


class Noisy(list):
    """Notes each use of itself in a list, and whether it could pickle a lock then."""

    def __reduce_ex__(self, protocol):
        self[1].append((self[0], get_spawning_popen() is not None))
        return str, (self[0],)


def test_code_of_the_user_runs_once_and_in_order():
    ran = []
    body = codec.dump_pickled({"a": 1, "b": Noisy(["b", ran]), "c": [Noisy(["c", ran])]})[1]
    assert pickle.loads(body) == {"a": 1, "b": "b", "c": ["c"]}
    assert ran == [("b", True), ("c", True)]
    assert get_spawning_popen() is None


def test_a_registered_reducer_counts(monkeypatch):
    monkeypatch.setitem(copyreg.dispatch_table, complex, lambda number: (str, ("reduced",)))
    assert pickle.loads(codec.dump_pickled([1, 2j])[1]) == [1, "reduced"]


def test_our_own_reducers_count_for_the_very_first_object():
    reader, writer = multiprocessing.Pipe()
    with reader, writer:
        assert pickling.dumps_by_name([1, reader]) is None
        with pytest.raises(TypeError, match="a multiprocessing queue or connection"):
            codec.dump_pickled([1, reader])
    assert get_spawning_popen() is None


class Store(otp.Actor):
    def put(self, value, type=None, shelf: int = 3):
        return value


CYCLE: list[object] = []
CYCLE.append(CYCLE)
SMALL = [{"id": 7, "tags": ["a", b"b"], (1, 2): None}, (), [2**99], ["\ud800"], ["x" * 900] * 5]


@pytest.mark.parametrize("value", SMALL, ids=range(len(SMALL)))
@pytest.mark.parametrize("more", [{}, {"type": [1.5]}, {"shelf": 4}])
def test_a_small_value_has_the_same_bytes_both_ways(monkeypatch, value, more):
    method = methods_of(Store)["put"]

    def encodings():
        call = method.dump_call({"value": value, **more}, is_local=True)
        return call, method.dump_result(value, TRUSTED, True)

    assert msgpack_check.is_small(value)
    short = encodings()
    monkeypatch.setattr(msgpack_check, "is_small", lambda _: False)
    assert encodings() == short


@pytest.mark.parametrize(
    "value", [CYCLE, [0] * 100, "x" * 2000, 1j, Noisy(), {1j: 0}, {0: 1j}], ids=range(7)
)
def test_long_values_and_other_objects_are_not_small(value):
    assert not msgpack_check.is_small([value])


def test_a_member_of_an_enum_from_exec_can_be_a_key():
    """Its class claims to be built in, and has a length, but the member has none."""
    color = enum.Enum("Color", {"RED": 1}, module="builtins")
    keys = msgpack_check.short_fields([("color", color.RED)])
    assert msgspec.msgpack.decode(keys) == {"color": 1}
