"""A script that prints what it observes of many results and functions: `SCRIPT MODE [long]`.

With `long`, the program and its workers take no short cut when they pickle.
"""

import collections
import copyreg
import ctypes
import dataclasses
import datetime
import decimal
import enum
import functools
import json
import logging
import math
import multiprocessing
import pathlib
import random
import re
import sys
import threading
import types
import typing
import weakref

import msgspec
import numpy

import otp
from otp.tasks.executor import map_calls
from otp.tasks.pool_calls import Failure

MODES = {"script": {"run_script": True}, "variables": {"run_script": False}}


@dataclasses.dataclass
class Box:
    content: object


@dataclasses.dataclass(frozen=True, slots=True)
class Slots:
    content: object


class Struct(msgspec.Struct):
    content: object


class Outer:
    class Inner:
        pass

    def method(self, number=0):
        return number

    @staticmethod
    def static(number):
        return number + 2


class Colour(enum.Enum):
    RED = 1


class Items(list):
    pass


class Problem(Exception):
    pass


class Single:
    def __reduce__(self):
        return "SINGLE"


class Counts:
    """Shows how often it was pickled."""

    times = 0

    def __getstate__(self):
        self.times += 1
        return vars(self)


class Asks:
    def __getstate__(self):
        return {"is_spawning": multiprocessing.context.get_spawning_popen() is not None}


class Refuses:
    def __reduce__(self):
        raise Problem("not this one")


class Breaks:
    def __reduce__(self):
        return int, ("no number",)


class LikeHandle:
    def _otp_reduce(self):
        return str, ("a handle",)


class Registered:
    pass


class Rebound:
    pass


Pair = collections.namedtuple("Pair", "left right")
SINGLE, SHARED, NAMED = Single(), [1], Box(1)
NAMED.__name__ = "NAMED"


def plain(number):
    return number + 1


@functools.cache
def cached(number):
    return number + 3


def doubling(function):
    @functools.wraps(function)
    def wrapper(number):
        return 2 * function(number)

    return wrapper


@doubling
def decorated(number):
    return number + 4


async def coroutine(number):
    return Box(number)


async def returns_coroutine(number):
    return coroutine(number)


def cycle():
    box = Box([])
    box.content.append(box)
    return box


def local_object():
    class Local:
        pass

    return Local()


def closure(captured):
    return lambda: captured


def deep():
    return functools.reduce(lambda inner, _: Box(inner), range(20_000), None)


def rebound():
    """The name means another class after some results."""
    rebound.made = [*getattr(rebound, "made", []), Rebound()]
    if len(rebound.made) == 5:
        globals()["Rebound"] = type("Rebound", (), {})
    return rebound.made[0]


def registered():
    """A reducer appears after the first result."""
    if registered.__dict__.setdefault("first", one := Registered()) is not one:
        copyreg.pickle(Registered, lambda _: (str, ("reduced",)))
    return one


def late_pipe():
    from multiprocessing import connection

    first, second = connection.Pipe()
    with first, second:
        return first


def read_only(size):
    array = numpy.arange(size)
    array.flags.writeable = False
    return array


RESULTS = {
    "texts": lambda: ["é\ud800", b"x", bytearray(b"y"), "__main__"],
    "containers": lambda: {1: (2.5, None), "set": {3}, "big": 10**30, "complex": 1j},
    "long text": lambda: "x" * 3_000_000,
    "dataclass": lambda: Box(1),
    "slots": lambda: Slots(1),
    "struct": lambda: Struct(1),
    "named tuple": lambda: Pair(1, 2),
    "enum": lambda: Colour.RED,
    "list subclass": lambda: Items([1]),
    "inner class": Outer.Inner,
    "exception as a value": lambda: Problem("text", 1),
    "library values": lambda: [datetime.date(2020, 1, 2), decimal.Decimal(1), pathlib.Path("a")],
    "library containers": lambda: [collections.deque([1]), collections.defaultdict(Outer)],
    "library object": lambda: types.SimpleNamespace(pattern=re.compile("a")),
    "shared": lambda: [SHARED, SHARED, *[Box(SHARED)] * 2],
    "cycle": cycle,
    "by its own name": lambda: SINGLE,
    "a variable with its name": lambda: [Box(0), NAMED],
    "classes": lambda: [Box, Outer.Inner, int, type(None), decimal.Decimal],
    "functions": lambda: [plain, cached, decorated, json.dumps, len, Outer.static],
    "method": lambda: Outer().method,
    "library method": lambda: json.JSONEncoder().encode,
    "partial": lambda: functools.partial(plain, 1),
    "lambda": lambda: lambda: 7,
    "closure": lambda: closure(random.Random(1).random()),
    "local class": local_object,
    "module": lambda: json,
    "views": lambda: [{1: 2}.keys(), types.MappingProxyType({1: 2}), memoryview(b"x")],
    "weak set": lambda: weakref.WeakSet([Box]),
    "logger": lambda: logging.getLogger("a"),
    "hints": lambda: [list[Box], typing.Optional[Box], typing.TypeVar("T")],  # noqa: UP045
    "constant": lambda: dataclasses.MISSING,
    "bare object": object,
    "generator of random": lambda: [random.Random(1), random.random.__self__],
    "ctypes": lambda: ctypes.c_int(1),
    "arrays": lambda: [numpy.arange(6).reshape(2, 3).T, numpy.float32(1), read_only(3)],
    "large arrays": lambda: [numpy.arange(300_000), read_only(300_000)],
    "array of objects": lambda: numpy.array([Box(1)]),
    "counts its pickles": Counts,
    "counts, before a lambda": lambda: [Counts(), lambda: 7],
    "asks for a new process": lambda: [Asks(), multiprocessing.context.get_spawning_popen()],
    "rebound class": rebound,
    "registered reducer": registered,
    "handle": LikeHandle,
    "lock": threading.Lock,
    "generator": lambda: (number for number in range(1)),
    "pipe": late_pipe,
    "refuses": Refuses,
    "cannot be loaded": Breaks,
    "too deep": deep,
    "raises": lambda: 1 / 0,
}
KNOWN = [SINGLE, NAMED, Colour.RED, dataclasses.MISSING, random.random.__self__, json, cached]
KNOWN += [plain, decorated, Outer.static, Box, Outer.Inner, json.dumps]


def result(item):
    name, is_boxed = item
    value = RESULTS[name]()
    return Box(value) if is_boxed else value


def describe(value, seen):
    """Shows types, contents, and which objects are the same one."""
    if isinstance(value, str | bytes | int | float | None):
        return f"{value!r:.200} {len(repr(value))}"
    if id(value) in seen:
        return f"the same as {[*seen].index(id(value))}"
    seen[id(value)] = value

    kind = type(value)
    places = [place for place, one in enumerate(KNOWN) if one is value]
    parts = [kind.__qualname__, any(one is kind for one in [*globals().values()]), places]
    if isinstance(value, numpy.ndarray):
        parts += value.flags.writeable, value.flags.f_contiguous
    if isinstance(value, types.FunctionType) and value.__name__ == "<lambda>":
        parts.append(value())
    if isinstance(value, list | tuple):
        parts += [describe(one, seen) for one in value]
    elif kind.__module__ == "__main__" and hasattr(value, "__dict__") and not places:
        parts += [(name, describe(one, seen)) for name, one in vars(value).items()]
    else:
        parts.append(repr(value))
    return parts


def show(title, get, *arguments, seen=None):
    try:
        observed = describe(get(*arguments), {} if seen is None else seen)
    except RecursionError:  # its text says where the limit was reached
        observed = "raised RecursionError"
    except Exception as error:
        observed = f"raised {error!r}"
    print(re.sub(r"0x[0-9a-f]+", "0x", f"{title}: {observed}"))


def value_of(outcome):
    if isinstance(outcome, Failure):
        raise outcome.error
    return outcome


def show_results(executor):
    """One chunk has them all, so that each result follows others in the same picklers."""
    items = [(name, is_boxed) for name in RESULTS for is_boxed in (True, True, False, False, False)]
    items += random.Random(1).sample(items, len(items))
    (chunk,) = map_calls(result, zip(items), len(items), executor._snapshot())
    executor.add(chunk)  # `map` would end at the first failure
    seen = {}
    for item, outcome in zip(items, chunk.take(math.inf), strict=True):
        show(item, value_of, outcome, seen=seen)


def show_functions(executor):
    def call(title, function, *arguments):
        for _ in range(2):
            show(title, executor.submit(function, *arguments or [1]).result)
        for chunksize in (1, 2):
            show(title, lambda size=chunksize: [*executor.map(function, [1, 2], chunksize=size)])

    functions = [plain, cached, decorated, decorated.__wrapped__, Box, Outer.static, abs]
    functions += [Outer().method, coroutine, json.dumps, decimal.Decimal, lambda number: -number]
    functions += [functools.partial(plain), functools.cache(functools.partial(plain))]
    for number, function in enumerate(functions):
        call(f"function {number}", function)
    call("an argument of the script", Box, Slots(1))
    call("the same for a library", json.dumps, Pair(1, 2))
    call("an argument that cannot be pickled", plain, threading.Lock())
    show("two coroutines", lambda: [*executor.map(returns_coroutine, [1, 2], chunksize=2)])

    first = plain
    exec("def plain(number): return number + 10", globals())
    call("redefined", plain)
    call("no longer named", first)
    globals()["plain"] = first
    call("named again", first)
    first.__defaults__, first.note = (5,), "new"
    call("new attributes", first)
    first.__code__ = (lambda number: number + 20).__code__
    call("new code", first)
    first.__qualname__ = "cached"
    call("the name of another", first)
    first.__qualname__, first.__module__ = "plain", "json"
    call("another module", first)
    exec("def later(number): return number + 30", globals())
    call("defined later", globals()["later"])

    dumps, json.dumps = json.dumps, doubling(json.dumps)
    call("patched in its module", json.dumps)
    call("replaced in its module", dumps)


def take_the_long_way():
    from otp.tasks import result_pickler
    from otp.worker import call

    result_pickler._CAN_REUSE = False
    call._dump_name = lambda *_: None


if __name__ == "__main__":
    mode, *is_long = sys.argv[1:]
    options = MODES[mode] | {"initializer": take_the_long_way if is_long else None}
    if is_long:
        take_the_long_way()
    with otp.Executor(1, **options) as executor:
        show_results(executor)
    with otp.Executor(1, **options) as executor:
        show_functions(executor)
