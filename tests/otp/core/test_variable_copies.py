"""A call fails if it has changed a copy of a shared object, and only then."""

import sys
import types

import pytest

from otp.core import script
from tests.otp.core.script_pair import Pair


@pytest.fixture(autouse=True)
def own_script(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("OTP_SCRIPT_NOTICES", raising=False)
    monkeypatch.setattr(script, "_programs", {})
    monkeypatch.setitem(sys.modules, "__main__", types.ModuleType("__main__"))


@pytest.mark.parametrize(
    ("source", "change"),
    [
        ("a = [{'price': 1}]; b = {'tea': a[0]}", "a[0].clear()"),
        ("a = [Item(), Item()]; b = {a[1]}", "setattr(a[1], 'n', 1)"),
        ("a = Item(); a.weights = numpy.zeros(3); b = [(a.weights,)]", "a.weights.fill(1)"),
        ("a = [[n] for n in range(30_000)]; b = a[-1:]", "a[-1].clear()"),
        ("a = [[[n]] for n in range(2000)]; b = [a[-1][0]]", "a[-1][0].clear()"),
        ("a = [Item() for _ in range(30_000)]; b = a[-1:]", "setattr(a[-1], 'n', 1)"),
        ("a = [random.Random(1)]; b = [*a]", "a[0].random()"),
        ("a = b = ([],)", "a[0].append(1)"),
        ("class a: table = []\nclass b: table = a.table", "a.table.append(1)"),
        ("a = numpy.zeros(8); b = a[2:]", "a.fill(1)"),
    ],
)
def test_a_shared_object_may_be_read_but_not_changed(source, change):
    pair = Pair(source)
    pair.in_worker("repr(a), repr(b)", "ab")

    for call in (change, "None"):
        with pytest.raises(RuntimeError, match=r"a(.table)? and b(.table)? share an object"):
            pair.in_worker(call, "ab")


@pytest.mark.parametrize(
    ("source", "change"),
    [
        ("a = [[1], [2]]; b = a[:1]", "a[1].clear(), a.append(3), b.clear()"),
        ("a = [Item()]; a[0].owner = a; b = [*a]", "a.append(1)"),
        ("c = []; a = [[c]]; b = [*a]", "c.append(1)"),
        ("a = [[]]; a.append(a[0]); b = [[]]", "a[0].append(1)"),
        ("a, b = numpy.zeros((4, 2)).T", "a.fill(1)"),
        ("a = [[]]; b = [*a]", "(b := [*a]), a[0].append(1)"),
        ("class c:\n n = functools.cached_property(lambda _: 1)\na = [c()]; b = [*a]", "a[0].n"),
        ("import pandas; a = [pandas.DataFrame({'n': [1]})]; b = [*a]", "a[0].n.sum(), repr(b)"),
    ],
)
def test_a_change_that_the_other_variable_need_not_see_is_allowed(source, change):
    Pair(source).in_worker(change, "ab")


@pytest.mark.parametrize("first", ["a", "ab"])
def test_only_the_call_that_uses_the_outdated_variable_fails(first):
    pair = Pair("a = [[]]; b = [*a]")
    pair.in_worker("None", first)
    pair.in_worker("a[0].append(1)", "a")

    with pytest.raises(RuntimeError, match="only that of a has changed"):
        pair.in_worker("b", "b")


def test_new_values_from_the_program_end_the_failure():
    pair = Pair("a = [[]]; b = [*a]")
    with pytest.raises(RuntimeError):
        pair.in_worker("a[0].append(1)", "ab")

    exec("a[0].append(2)", pair.variables)

    assert pair.in_worker("a + b", "ab") == [[2], [2]]


@pytest.mark.parametrize(
    ("source", "later", "change"),
    [
        ("a = [[1]]", "b = [*a]", "a[0].clear()"),
        ("a = [[n] for n in range(2000)]", "b = a[-1:]", "a[-1].clear()"),
        ("a = numpy.zeros(8)", "b = a[2:]", "a.fill(1)"),
    ],
)
def test_variables_may_come_to_share_an_object_after_the_first_call(source, later, change):
    pair = Pair(source)
    pair.in_worker("a")

    exec(later, pair.variables)

    with pytest.raises(RuntimeError, match="share an object"):
        pair.in_worker(change, "ab")


def test_an_item_that_becomes_a_variable_stays_the_same_object():
    pair = Pair("a = [[1]]")
    pair.in_worker("a")

    exec("b = a[0]", pair.variables)

    assert pair.in_worker("a[0] is b", "ab")


def test_other_changes_of_the_program_leave_a_variable_as_the_worker_has_it():
    pair = Pair("a = [Item() for _ in range(100)]")
    pair.in_worker("a.clear()")

    for number in range(20):
        exec(f"b = [[{number}], Item()]", pair.variables)
        assert pair.in_worker("a", "ab") == []


@pytest.mark.parametrize(
    ("source", "write"),
    [
        ("a = numpy.memmap('f', mode='w+', shape=8)", "a.fill(1)"),
        ("a = {'rows': numpy.memmap('f', mode='w+', shape=8)[2::2]}", "a['rows'].fill(1)"),
        ("a = numpy.ndarray(1, buffer=mmap.mmap(-1, 8))", "a.fill(1)"),
        ("a = ctypes.c_int.from_buffer(mmap.mmap(-1, 8))", "setattr(a, 'value', 1)"),
    ],
)
def test_shared_memory_may_be_read_but_not_written(source, write, capsys):
    pair = Pair(source)
    pair.in_worker("repr(a)")
    assert capsys.readouterr().err == ""

    with pytest.raises(RuntimeError, match="a stands for a mapped file or shared memory"):
        pair.in_worker(write)


def test_the_environment_turns_the_check_off(monkeypatch):
    monkeypatch.setenv("OTP_SCRIPT_NOTICES", "0")

    Pair("a = [[]]; b = [*a]").in_worker("a[0].append(1)", "ab")
