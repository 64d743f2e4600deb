"""Stderr names a variable whose copy may be wrong although it does not change, and no other."""

import gc
import sys
import types
import weakref

import pytest

from otp.core import module_objects, script
from otp.core.variables import script_variables

HEAD = """
import ctypes, dataclasses, enum, logging, mmap, multiprocessing, os, random, re, zoneinfo
import numpy
class Item:
    pass
"""


@pytest.fixture
def notices(monkeypatch, capsys, tmp_path):
    """Runs a script, and returns what is said when code that names `a` and `b` is sent twice."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("OTP_SCRIPT_NOTICES", raising=False)
    monkeypatch.setattr(script, "_programs", {})
    module_objects.say_once.cache_clear()
    main = types.ModuleType("__main__")
    monkeypatch.setitem(sys.modules, "__main__", main)
    snapshots = []

    def run(source, is_task=True):
        exec(HEAD + source, vars(main))
        sender = script_variables.Sender(script.current())
        for _ in range(2):
            snapshots.append(script.Snapshot())
            sender.bundle(frozenset(["a", "b", "c", ".table"]), snapshots[-1], is_task=is_task)
        return capsys.readouterr().err.splitlines()

    yield run
    module_objects.say_once.cache_clear()


@pytest.mark.parametrize(
    "source",
    [
        "a = [Item(), Item()]; b = {a[1]}",
        "a = [numpy.zeros(200_000)]; b = [*a]",
        "a = [Item() for _ in range(30_000)]; b = a[:2]",
        "a = [object()]; b = [*a]",
        "a = [random.Random(1)]; b = [*a]",
    ],
)
def test_two_variables_that_share_an_object_are_named_once(notices, source):
    (line,) = notices(source)
    assert line.startswith("otp: a and b share an object")
    assert "otp.ProcessPoolExecutor with fork=True" in line


def test_the_attributes_of_classes_are_variables_too(notices):
    (line,) = notices("class a: table = Item()\nclass b: table = a.table")
    assert line.startswith("otp: a.table and b.table share an object")


@pytest.mark.parametrize(
    "source",
    [
        "a = [Item()]; b = [Item()]",
        "a = b = [Item()]",
        "first = Item(); a = [first]; b = {first}",
        "a = [Item()]; b = 1; unused = [*a]",
        "a = ['text', 1.5, (1, 2), frozenset('a'), re.compile('a'), Item, len, None]; b = [*a]",
        "a = [numpy.sin, numpy.dtype('f4'), logging.getLogger('a'), os.environ]; b = [*a]",
        "a = [zoneinfo.ZoneInfo('UTC'), enum.Enum('Suit', 'HEARTS').HEARTS, ...]; b = [*a]",
        "a = [random.random, numpy.random.normal, dataclasses.MISSING]; b = [*a]",
        "from random import randint as a, seed as b",
        "a = numpy.zeros(3); b = numpy.ones(3)",
        "kind = [numpy.dtype('i4,f4')]; a, b = numpy.zeros(1, *kind), numpy.ones(1, *kind)",
        "a = [str.upper]; b = [*a]",
        "import pandas; a, b = pandas.Series([1]), pandas.Series([2])",
        "def make(items): return lambda: items, lambda: len(items)\na, b = make([Item()])",
        "@dataclasses.dataclass\nclass a: n: int = 0\n@dataclasses.dataclass\nclass b(a): pass",
        "a = numpy.frombuffer(bytearray(8)); b = (ctypes.c_int * 3)()",
        "numpy.zeros(8).tofile('f'); a, b = (numpy.memmap('f', mode=mode) for mode in 'rc')",
        "a = numpy.frombuffer(mmap.mmap(-1, 8, flags=mmap.MAP_PRIVATE))",
    ],
)
def test_copies_that_do_no_harm_are_not_mentioned(notices, source):
    assert notices(source, is_task=False) == []


@pytest.mark.parametrize(
    "source",
    [
        "a = numpy.memmap('f', mode='w+', shape=8)",
        "a = {'rows': numpy.memmap('f', mode='w+', shape=8)[2::2]}",
        "a = numpy.ndarray(1, buffer=mmap.mmap(-1, 8))",
        "a = numpy.frombuffer(multiprocessing.RawArray('d', 4))",
        "a = memoryview(mmap.mmap(-1, 8))",
        "a = ctypes.c_int.from_buffer(mmap.mmap(-1, 8))",
    ],
)
def test_a_variable_in_shared_memory_is_named_once_for_a_server_without_the_check(notices, source):
    (line,) = notices(source, is_task=False)
    assert line.startswith("otp: a stands for a mapped file or shared memory")


def test_the_environment_hides_the_notices(notices, monkeypatch):
    monkeypatch.setenv("OTP_SCRIPT_NOTICES", "0")
    assert notices("a = [Item()]; b = [*a]") == []


def test_objects_that_are_made_for_the_pickle_are_not_remembered(notices):
    source = """
class Copies:
    def __reduce__(self):
        inner = []
        outer = [inner, inner]
        return tuple, ([outer, outer],)
a, b = Copies(), Copies()
"""
    assert notices(source) == []


def test_a_shared_list_is_named_only_if_code_compares_identities(notices):
    assert notices("a = [[]]; b = [*a]\ndef c(): return a[0] is None") == []
    assert notices("def c(): return a[0] is b[0]")


def test_the_notices_keep_no_object_alive(notices):
    assert notices("a = [Item()]; b = [*a]")
    main = sys.modules["__main__"]
    first = weakref.ref(main.a.pop())
    main.b.clear()
    gc.collect()
    assert first() is None
