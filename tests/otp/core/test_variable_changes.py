"""A running worker gets each change inside a variable, and an unchanged one is not sent again."""

import sys
import tracemalloc
import types

import pytest

from otp.core import script
from tests.otp.core.script_pair import Pair


@pytest.fixture(autouse=True)
def own_script(monkeypatch):
    monkeypatch.setattr(script, "_programs", {})
    monkeypatch.setitem(sys.modules, "__main__", types.ModuleType("__main__"))


@pytest.mark.parametrize(
    ("source", "change", "read"),
    [
        ("a = dict.fromkeys(range(30_000), 1)", "a[20_000] = 2", "a[20_000]"),
        ("a = [[n] for n in range(30_000)]", "a[-1][0] = 2", "a[-1]"),
        ("a = [1]", "a[0] = True", "repr(a)"),
        ("a = (bytes(100_000), [1])", "a[1][0] = 2", "a[1]"),
        ("a = bytearray(100_000)", "a[-1] = 2", "a[-1]"),
        ("a = array.array('d', range(30_000))", "a[-1] = 2", "a[-1]"),
        ("a = numpy.zeros(30_000)", "a[-1] = 2", "a[-1]"),
        ("a = numpy.zeros((300, 300), order='F')", "a[7, 8] = 2", "a[7, 8]"),
        ("a = numpy.zeros((300, 300))[::2, ::2]", "a[-1, -1] = 2", "a[-1, -1]"),
        ("a = numpy.zeros(30_000, 'M8[s]')", "a[-1] = 2", "a[-1]"),
        ("a = numpy.zeros(30_000, object)", "a[-1] = 2", "a[-1]"),
        ("a = numpy.zeros((), 'i4,f8')", "a['f1'] = 2", "float(a['f1'])"),
        ("a = [numpy.zeros(9)][0][:]; a.flags.writeable = False", "a.base[0] = 2", "a[0]"),
        ("a = memoryview(bytearray(100_000)).toreadonly()", "a.obj[0] = 2", "a[0]"),
        ("a = Item(); a.rows = [0] * 99_000; a.rate = 1", "a.rate = 2", "a.rate"),
        ("a = collections.defaultdict(lambda: 0, {n: 1 for n in range(2000)})", "a[5] = 2", "a[5]"),
        ("a = [[[[[[threading.Lock(), 1]]]]]]", "a[0][0][0][0][0][1] = 2", "a[0][0][0][0][0][1]"),
        ("b = {'n': 1}; a = types.MappingProxyType(b)", "b['n'] = 2", "a['n']"),
        ("b = [0] * 99_000; a = {'rows': b}", "b[-1] = 2", "a['rows'][-1]"),
        ("a = {'n': 1}.get", "a.__self__['n'] = 2", "a('n')"),
        ("a = threading.local(); a.n = 1", "a.n = 2", "a.n"),
        ("a = contextvars.ContextVar('a', default=1)", "a.set(2)", "a.get()"),
        ("class a: rows = [0] * 99_000", "a.rows[-1] = 2", "a.rows[-1]"),
        ("def a(rates=[1]): return rates[0]", "a.__defaults__[0][0] = 2", "a()"),
        ("def a(): return getattr(a, 'rate', 1)", "a.rate = 2", "a()"),
        ("n = [1]\nclass a:\n def __len__(_, n=n): return n[0]", "n[0] = 2", "len(a())"),
        ("add, a = counter(1)", "add()", "a()"),
        ("a = dict(enumerate(counter(1)))", "a[0]()", "a[1]()"),
        ("add, a = counter(1); a = functools.partial(a)", "add()", "a()"),
        ("a = functools.singledispatch(lambda n: 1)", "a.register(int, lambda n: 2)", "a(0)"),
        ("a = type('Local', (), {'rate': 1})()", "type(a).rate = 2", "a.rate"),
        ("import pandas; a = pandas.DataFrame({'n': range(30_000)})", "a['m'] = 2", "a.shape"),
    ],
)  # fmt: skip
def test_a_change_inside_reaches_a_running_worker(source, change, read):
    pair = Pair(source)
    before = pair.in_worker(read)
    bundle = pair.bundle()
    assert pair.bundle() is bundle

    exec(change, pair.variables)

    assert pair.in_worker(read) == eval(read, pair.variables)
    assert pair.in_worker(read) != before


@pytest.mark.parametrize(
    ("source", "use"),
    [
        ("a = [random.random, random.randint]", "a[0]()"),
        ("a = [Item(), threading.Lock()]", "a[1].acquire()"),
        ("@functools.cache\ndef a(n): return n", "a(1)"),
        ("import pandas; a = pandas.DataFrame({'n': [1], 's': ['x']})", "a.n.sum(), a.s[0]"),
    ],
)
def test_a_use_that_changes_nothing_sends_nothing(source, use):
    pair = Pair(source)
    bundle = pair.bundle()

    exec(use, pair.variables)

    assert pair.bundle() is bundle


@pytest.mark.parametrize("change", ["a = (n for n in [])", "a.append(n for n in [])"])
def test_a_worker_drops_a_value_whose_successor_cannot_be_sent(change):
    pair = Pair("a = [1]")
    assert pair.in_worker("a") == [1]

    exec(change, pair.variables)

    with pytest.raises(NameError):
        pair.in_worker("a")


def test_a_worker_keeps_its_own_value_if_that_of_the_program_cannot_be_sent():
    pair = Pair("a = None")
    pair.in_worker("(a := 'its connection')")

    exec("a = (n for n in [])", pair.variables)

    assert pair.in_worker("a") == "its connection"


@pytest.mark.parametrize(
    "value",
    [
        "numpy.zeros(500_000)",
        "[numpy.zeros((1000, 1000))[::2], numpy.zeros(500_000, 'M8[s]')]",
        "{'data': bytearray(4_000_000)}",
        "array.array('b', bytes(4_000_000))",
    ],
)
def test_the_check_copies_no_buffer(value):
    pair = Pair(f"a = {value}")
    pair.bundle()

    tracemalloc.start()
    try:
        pair.bundle()
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak < 500_000
