"""A pickler is prepared only when it meets an object that is not built in."""

from __future__ import annotations

import copyreg
import multiprocessing
import pickle
from multiprocessing.context import get_spawning_popen

import pytest

from otp.core import codec, pickling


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
