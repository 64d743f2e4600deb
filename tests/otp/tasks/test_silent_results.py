"""What sending by value must not get wrong in silence, in executors, tasks and actors alike."""

import pytest

from tests.otp.programs import run_python, write

EVERYWHERE = """
import otp

class Runner(otp.Actor):
    def run(self, function, *arguments):
        return function(*arguments)

def everywhere(function, *arguments):
    children = [otp.ChildSpec(name, Runner) for name in "ab"] + [otp.task_supervisor("tasks")]
    with otp.start(otp.Supervisor("root", children)) as node, otp.Executor(1) as executor:
        return [
            node.ref(Runner, "a").run(function, *arguments),
            node.ref(Runner, "b").run(function, *arguments),
            node.start_task(function, *arguments).result(60),
            executor.submit(function, *arguments).result(60),
        ]
"""

GENERATORS = """
import dataclasses, functools, random as module, numpy
from random import random, seed
from numpy.random import normal

@dataclasses.dataclass
class Draw:
    value: float = dataclasses.field(default_factory=module.random)

uniform = functools.partial(module.uniform, 0, 1)
modern = numpy.random.Generator(numpy.random.get_bit_generator())
private = module.Random(3)

def draws(argument):
    return random(), normal(), Draw().value, uniform(), modern.random(), argument()

def both(argument):
    first = draws(argument)
    seed(7), numpy.random.seed(7)
    return first, draws(argument), private.getstate()

results = everywhere(both, module.random)
seed(7), numpy.random.seed(7)
expected = draws(module.random)
assert len({number for first, _, _ in results for number in first}) == 4 * 6, results
assert all(seeded == expected for _, seeded, _ in results), results
assert all(state == private.getstate() for _, _, state in results)

with otp.Executor(1) as executor:  # nothing here is pickled by value
    assert executor.submit(random).result(60) != executor.submit(random).result(60)
"""

LOCAL_CLASSES = """
import enum, msgspec

def main():
    made = []

    class Order:
        count = 0
        def __init__(self):
            made.append(1)

    class Suit(enum.Enum):
        HEARTS = 1
        def note(self):
            made.append(1)

    class Refused(Exception):
        def note(self):
            made.append(1)

    def change(order):
        seen, Order.count = Order.count, 99
        return order, Suit.HEARTS, Refused(), seen

    def refuse():
        raise Refused

    for order, suit, _, _ in everywhere(change, Order()):
        assert type(order) is Order and suit is Suit.HEARTS
    with otp.Executor(1) as executor:
        assert type(executor.submit(refuse).exception(60)) is Refused
        for Order.count in (1, 2):  # a worker's copy still follows the program
            assert executor.submit(change, None).result(60)[3] == Order.count

    Order(), Suit.HEARTS.note(), Refused().note()
    assert (len(made), Order.count) == (4, 2), (made, Order.count)

main()
"""

SHARING = """
import sys, otp
rows = [{"n": 1}]
by_name = {"first": rows[0]}
def is_same(_=None):
    return by_name["first"] is rows[0]
class Shop(otp.Actor):
    def look(self):
        return is_same()

with otp.Executor(1, initializer=is_same, run_script=False) as executor:
    executor.submit(is_same).result(60)
print("after the quiet one", file=sys.stderr)
"""

CHANGED_COPIES = """
import otp, pytest
writer = {"totals": [100]}
reader = {"totals": writer["totals"]}

def add(amount):
    if amount:
        writer["totals"].append(amount)
def total():
    return sum(reader["totals"])
def add_and_sum(amount):
    add(amount)
    return total()
async def later(amount):
    return add_and_sum(amount)
def stream(amount):
    yield add_and_sum(amount)

class Till(otp.Actor):
    def add(self, amount):
        return add_and_sum(amount)

def fails(kind=RuntimeError):
    return pytest.raises(kind, match="writer and reader share an object")

for call in (
    lambda executor, n: executor.submit(add_and_sum, n).result(60),
    lambda executor, n: executor.submit(later, n).result(60),
    lambda executor, n: sum(executor.map(add_and_sum, [n])),
    lambda executor, n: next(executor.map(add_and_sum, [n, n], chunksize=2)),
    lambda executor, n: sum(executor.generate(stream, n)),
):
    with otp.Executor(1) as executor:
        assert call(executor, 0) == 100
        for amount in (19, 0):
            with fails():
                call(executor, amount)

with otp.Executor(1, initializer=add, initargs=(19,)) as executor:
    executor.submit(add, 1).result(60)
    with fails():
        executor.submit(total).result(60)

tree = otp.Supervisor("root", [otp.ChildSpec("till", Till), otp.task_supervisor("tasks")])
with otp.start(tree) as node:
    till = node.ref(Till, "till", timeout=60)
    assert till.add(0) == node.start_task(add_and_sum, 0).result(60) == 100
    with fails(otp.HookFailed):
        till.add(19)
    with fails(otp.TaskFailed):
        node.start_task(add_and_sum, 19).result(60)
"""

NUMBERS = """
import decimal, numpy, otp, pytest

class Amount:
    value = decimal.Decimal(2)

def third(amount=Amount()):
    return str(amount.value / 3)
async def later():
    return third()
def precise():
    decimal.getcontext().prec = 5

tree = otp.Supervisor("root", [otp.task_supervisor("tasks")])
with otp.start(tree) as node, otp.Executor(1) as executor:
    for digits in (28, 3, 28):
        with decimal.localcontext(prec=digits):
            results = {
                executor.submit(third).result(60),
                executor.submit(later).result(60),
                *executor.map(third, [Amount()]),
                *executor.map(third, [Amount()] * 2, chunksize=2),
                node.start_task(third).result(60),
            }
            assert results == {third()}, results
    executor.submit(precise).result(60)  # only an initializer comes before the caller
    with decimal.localcontext(prec=3):
        assert executor.submit(third).result(60) == "0.667"
    with numpy.errstate(divide="raise"), pytest.raises(FloatingPointError):
        executor.submit(numpy.divide, 1, 0).result(60)

decimal.getcontext().prec = 3
with otp.Executor(1, initializer=precise) as executor:
    assert executor.submit(third).result(60) == "0.66667"
"""

CACHES = """
import functools, otp

PRICES = {"tea": 100}
UNRELATED = [1]

class Order:
    __limits__ = {"max": 1}

def look_up(name):
    return PRICES[name]
@functools.cache
def price(name):
    return look_up(name)
def work():
    return price("tea"), Order.__limits__["max"], UNRELATED[0], price.cache_info().hits

with otp.Executor(1) as executor:
    assert executor.submit(work).result(60) == (100, 1, 1, 0)
    UNRELATED[0] = Order.__limits__["max"] = 2
    assert executor.submit(work).result(60) == (100, 2, 2, 1)
    PRICES["tea"] = 119
    assert executor.submit(work).result(60) == (119, 2, 2, 0)
"""

LAZY = """
__lazy_modules__ = ["decimal"]
import decimal, sys, xml
lazy import xml.dom.minidom
lazy import shop.prices, shop.stock
lazy import shop.stock as goods
lazy import missing_option, noisy
lazy from fractions import Fraction as Ratio
lazy from shop import loaded

def work():
    if not sys.argv:
        missing_option.use(noisy)
    node = xml.dom.minidom.parseString("<a/>").documentElement
    numbers = [shop.prices.TEA, shop.stock.TEA, goods.TEA, *(Ratio(n, 2) for n in [1])]
    return node.tagName, numbers, decimal.Decimal(1), sorted(loaded), "noisy" in sys.modules

class Worker(otp.Actor):
    def work(self):
        return work()

with otp.start(otp.Supervisor("root", [otp.ChildSpec("worker", Worker)])) as node:
    assert "shop" not in sys.modules
    results = [node.ref(Worker, "worker").work(), *everywhere(work)]
assert "shop" not in sys.modules
shop.stock  # now the variable is the package, and `shop.prices` is still to be imported
with otp.Executor(1) as executor:
    results.append(executor.submit(work).result(60))
assert results == [work()] * 6, results
"""


@pytest.mark.long
def test_the_generators_of_modules_are_those_of_the_worker(tmp_path):
    done = run(tmp_path, EVERYWHERE + GENERATORS)
    assert done.stderr == ""


@pytest.mark.long
def test_a_result_changes_no_class_of_the_program(tmp_path):
    run(tmp_path, EVERYWHERE + LOCAL_CLASSES)


@pytest.mark.long
def test_a_replaced_closure_is_freed_and_a_living_one_keeps_its_state(tmp_path):
    program = """
import gc, otp
class Load:
    pass
def closure(load):
    return lambda: sum(type(one) is type(load) for one in gc.get_objects())
def counter():
    count = 0
    def add():
        nonlocal count
        count += 1
    return add, lambda: count
add, read = counter()

with otp.Executor(1) as executor:
    executor.submit(lambda: add()).result(60)
    for _ in range(40):
        loads = closure(Load())
        there = executor.submit(lambda: (gc.collect(), loads())[1]).result(60)
    gc.collect()
    assert there < 10 and loads() < 10, (there, loads())
    assert executor.submit(lambda: read()).result(60) == 1
"""
    run(tmp_path, program)


@pytest.mark.long
@pytest.mark.parametrize(
    "use",
    [
        "with otp.Executor(1) as executor: [*executor.map(is_same, range(3))]",
        "otp.start(otp.Supervisor('root', [otp.ChildSpec('shop', Shop)])).stop()",
        "with otp.start(otp.Supervisor('root', [otp.task_supervisor('tasks')])) as node:\n"
        "    node.start_task(is_same).result(60)",
    ],
    ids=["executor", "actor", "task"],
)
def test_a_shared_object_gets_one_line_unless_the_executor_is_quiet(tmp_path, use):
    before, notice = run(tmp_path, SHARING + use).stderr.splitlines()
    assert before == "after the quiet one"
    assert notice.startswith("otp: by_name and rows share an object")


@pytest.mark.long
def test_a_call_computes_with_the_callers_decimal_context_and_numpy_errors(tmp_path):
    run(tmp_path, NUMBERS)


@pytest.mark.long
def test_a_change_to_a_shared_object_fails_every_kind_of_call(tmp_path):
    run(tmp_path, CHANGED_COPIES)


@pytest.mark.long
def test_neither_a_cache_nor_an_attribute_with_underscores_keeps_an_old_value(tmp_path):
    run(tmp_path, CACHES)


def test_lazy_imports_work_and_stay_lazy(tmp_path):
    (tmp_path / "shop").mkdir()
    write(tmp_path, noisy_py="raise SystemExit('noisy was imported')")
    (tmp_path / "shop/__init__.py").write_text("loaded = []")
    part = "import shop; shop.loaded.append(__name__); TEA = {}"
    write(tmp_path / "shop", prices_py=part.format(3), stock_py=part.format(4))
    run(tmp_path, EVERYWHERE + LAZY)


def test_all_imports_can_be_lazy(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHON_LAZY_IMPORTS", "all")
    program = """
import json, no_such_module
def work():
    return json.dumps([1])
assert everywhere(work) == ["[1]"] * 4
assert "CallTimeout" in otp.__all__
"""
    run(tmp_path, EVERYWHERE + program)


def run(folder, source):
    write(folder, program_py=source)
    done = run_python("program.py", cwd=folder)
    assert done.returncode == 0, done.stderr
    return done
