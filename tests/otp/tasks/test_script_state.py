"""Code and variables of a script in other processes: what a program may expect of them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.otp.programs import environ

INITIALIZER = """
import otp

class Shop:
    db = None
    name = "old"

class Prices:
    def __init__(self):
        self.rate = 1

prices, TABLE, CALLS = Prices(), None, 0
OPERATORS = {"add": lambda a, b: a + b}

def prepare(value):
    global TABLE
    TABLE, Shop.db, prices.rate = value, {"is": "open"}, 100

def look():
    return TABLE, Shop.db, Shop.name, prices.rate

def count():
    global CALLS
    CALLS += 1
    return CALLS

def operators():
    return sorted(OPERATORS), OPERATORS["add"](1, 2)

with otp.Executor(1, initializer=prepare, initargs=(7,)) as executor:
    def call(function, *arguments):
        return executor.submit(function, *arguments).result(30)

    print(*call(look))
    Shop.name = "new"           # one attribute of a class: the others stay
    print(*call(look))
    prices.rate = 5             # inside an object
    print(*call(look))
    TABLE = Shop.db = "changed"
    print(*call(look))
    print(call(count), call(count))
    CALLS = 10
    print(call(count), call(count))
    print(*call(operators))
    OPERATORS["sub"] = lambda a, b: a - b
    print(*call(operators))
    def look():
        return later()
    def later():
        return "defined later"
    print(call(look))
"""
INITIALIZER_PRINTS = """\
7 {'is': 'open'} old 100
7 {'is': 'open'} new 100
7 {'is': 'open'} new 5
changed changed new 5
1 2
11 12
['add'] 3
['add', 'sub'] 3
defined later
"""

HELPERS = """
import abc, collections, dataclasses, enum, functools, pickle, sys, typing
import otp

@functools.lru_cache
def rate(currency):
    return {"EUR": 1.1}[currency]

@functools.singledispatch
def kind(value):
    return "other"

@kind.register
def _(value: int):
    return "int"

class memo:
    "A decorator that is a class. The function calls itself by its name."
    def __init__(self, function):
        functools.update_wrapper(self, function)
        self.function, self.known = function, {}
    def __call__(self, n):
        if n not in self.known:
            self.known[n] = self.function(n)
        return self.known[n]

@memo
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

class Plugin(abc.ABC):
    known = {}
    def __init_subclass__(cls, *, name, **more):
        super().__init_subclass__(**more)
        Plugin.known[name] = cls
    @abc.abstractmethod
    def run(self): ...

class Sum(Plugin, name="sum"):
    def run(self):
        return super().run()

class Colour(enum.Enum):
    RED = 1, "r"
    def __init__(self, number, letter):
        self.letter = letter

class Permission(enum.Flag):
    READ, WRITE = 1, 2
    BOTH = READ | WRITE

class Metres(int):
    def __repr__(self):
        return f"{int(self)} m"

class Track(Metres, enum.Enum):
    SPRINT = 100

class Options(typing.TypedDict, total=False):
    more: "Options"

Number = typing.NewType("Number", int)

@dataclasses.dataclass(slots=True)
class Point:
    x: int
    up: "Point | None" = None

class Node:
    def __init__(self, up=None):
        self.up, self.kids = up, []
        if up:
            up.kids.append(self)
    @functools.cached_property
    def depth(self):
        return 1 + (self.up.depth if self.up else 0)

root = Node()
leaf = Node(root)
Pair = collections.namedtuple("Pair", "a b")
SHARED = []

class Holder:
    shared = SHARED

def counter():
    n = 0
    def add():
        nonlocal n
        n += 1
        return n
    return add, lambda: n

add, read = counter()

class Comment(otp.Message, frozen=True):
    text: str
    replies: "tuple[Comment, ...]" = ()
    def __post_init__(self):
        assert self.text

def check():
    yield rate("EUR"), rate.cache_info().misses
    yield kind(1), kind("")
    yield fibonacci(30),
    yield Plugin.known["sum"] is Sum, Sum().run()
    yield Colour((1, "r")) is Colour.RED, Colour.RED.letter
    yield Permission(3) is Permission.BOTH, Options(more={}), Number(3)
    yield repr(Track.SPRINT),
    yield typing.get_type_hints(Options)["more"] is Options,
    yield pickle.loads(pickle.dumps(Point(1, Point(2)))) == Point(1, Point(2)),
    yield typing.get_type_hints(Point)["up"] == Point | None,
    yield dataclasses.fields(Point)[0].default is dataclasses.MISSING,
    yield root.kids[0] is leaf and leaf.up is root, leaf.depth
    yield pickle.loads(pickle.dumps(Pair(1, 2))),
    yield Holder.shared is SHARED,
    yield add() == read(),
    yield Comment("a", (Comment("b"),)).replies[0].text,
    yield sys.modules["__main__"].SHARED is SHARED, __name__

def checks():
    return [*check()]

with otp.Executor(1) as executor:
    for here, there in zip(checks(), executor.submit(checks).result(30), strict=True):
        if here != there:
            print("here", here, "there", there)
    print("all compared")
"""

OBJECTS = """
import otp

class Item:
    total = 0
    def __init__(self, n):
        self.n = n
    def double(self):
        Item.total += self.n
        return Item(2 * self.n)

class Keeper(otp.GenServer):
    items = 0
    def handle_call(self, request: object, sender: otp.From[object]) -> object:
        self.items += 1
        return request.double()

tree = otp.Supervisor("root", [
    otp.ChildSpec("keeper", Keeper), otp.task_supervisor(), otp.task_pool(size=1),
])
with otp.start(tree) as node, otp.Executor(node) as executor:
    items = [
        executor.submit(Item(1).double).result(30),
        *executor.map(Item.double, [Item(2), Item(3)]),
        *executor.map(Item.double, [Item(4), Item(5)], chunksize=2),
        node.start_task(Item(6).double).result(30),
        *node.async_stream(Item.double, [Item(7), Item(8)], max_concurrency=1),
        *node.async_stream(Item.double, [Item(9)], reuse=False),
        node.call("keeper", Item(10)),
    ]
    print(*(item.n for item in items))
    print({type(item) for item in items} == {Item}, Item.total)
"""

CHANGES = """
import os
import otp

BIG, CONFIG = list(range(200_000)), {"rate": 1}
same, holder = CONFIG, [CONFIG]

class Basket:
    items = []
    def add(self, item):
        self.items.append(item)
        return list(self.items)

def state():
    return BIG[-1], CONFIG is same, same is holder[0], holder[0]["rate"]

def crash():
    os.kill(os.getpid(), 9)

class Refused(Exception):
    def __init__(self, *, code):
        super().__init__(f"code {code}")
        self.code = code

def refuse():
    raise Refused(code=7)

with otp.Executor(1) as executor:
    def call(function, *arguments):
        return executor.submit(function, *arguments).result(30)

    print(*call(state))
    BIG.append("longer")
    CONFIG["rate"] = 2
    print(*call(state))
    CONFIG = {"rate": 3}            # the others still have the old one
    print(*call(state))
    print(type(executor.submit(crash).exception(30)).__name__)
    print(*call(state))             # in a new process
    print(call(Basket().add, 1), call(Basket().add, 2))
    Basket.items.append("here")
    print(call(Basket().add, 3))
    class Basket:
        def add(self, item):
            return "another class"
    print(call(Basket().add, 4))
    print([call(lambda: number) for number in range(3)])
    error = executor.submit(refuse).exception(30)
    print(type(error) is Refused, error, error.code)
    def rate_of(basket):
        return basket.rate
    for Basket.rate in (1, 2):      # only the items of the map lead to the class
        print(*executor.map(rate_of, [Basket()]))
"""
CHANGES_PRINTS = """\
199999 True True 1
longer True True 2
longer False True 2
TaskFailed
longer False True 2
[1] [1, 2]
['here', 3]
another class
[0, 1, 2]
True code 7 7
1
2
"""

UNSENT = """
import sqlite3, sys, threading
import otp

DATABASE, LINES = sqlite3.connect(":memory:"), (line for line in "ab")
STREAMS = [sys.stdin]

class Guarded:
    database = DATABASE

def fine():
    return "fine"

functions = [
    lambda: DATABASE.execute("SELECT 1"), lambda: next(LINES), lambda: STREAMS[0],
    lambda: Guarded.database.close(),
]
with otp.Executor(1) as executor:
    print(executor.submit(fine).result(30))
    for function in functions:
        error = executor.submit(function).exception(30)
        print(type(error).__name__, str(error).partition(" cannot")[0])
"""
UNSENT_PRINTS = """\
fine
TypeError the global variable DATABASE
TypeError the global variable LINES
TypeError the global variable STREAMS
TypeError the global variable DATABASE
"""

ANEW = """
import contextvars, os, threading, weakref
import otp

class Thing:
    pass

class Names(threading.local):
    known = "class"
    def __init__(self):
        self.mine = "made"

LOCK, RLOCK, EVENT = threading.Lock(), threading.RLock(), threading.Event()
LOCAL, NAMES, thing = threading.local(), Names(), Thing()
LOCAL.user, LOCAL.lines = "ann", (line for line in "ab")
PLAIN, SET = contextvars.ContextVar("plain", default="none"), contextvars.ContextVar("set")
SET.set("value")
CACHE = weakref.WeakValueDictionary(thing=thing)

class Guarded:
    lock = threading.Lock()

class Proxy:
    "Has `__getattr__`, which needs an attribute, as the output of a tqdm bar has."
    def __init__(self, inner):
        self._inner = inner
    def __getattr__(self, name):
        return getattr(self._inner, name)

PROXY, environ = Proxy(thing), os.environ

def look():
    environ["PROXY"] = type(PROXY._inner).__name__
    assert os.environ["PROXY"] == "Thing"
    with LOCK, RLOCK, Guarded.lock:
        EVENT.set()
    connected = hasattr(LOCAL, "lines")
    LOCAL.lines = "connected"
    return (
        EVENT.is_set(), LOCAL.user, connected, NAMES.mine, NAMES.known, PLAIN.get(), SET.get(),
        CACHE["thing"] is thing,
    )

LOCK.acquire()
with otp.Executor(1) as executor:
    for _ in range(2):
        print(*executor.submit(look).result(30))
    print(type(executor.submit(print, LOCK).exception(30)).__name__)
"""
ANEW_PRINTS = """\
True ann False made class none value True
True ann True made class none value True
TypeError
"""

BY_TEXT = """
import sys
import otp

LIMIT, STEP = 7, 1

class Entry:
    kind = "entry"

def work(n):
    return n + STEP

functions = [
    lambda: globals()["LIMIT"], lambda: eval("LIMIT + work(1)"), lambda: eval("Entry.kind"),
    lambda: sys.modules["__main__"].LIMIT, lambda: __import__("__main__").LIMIT,
]
with otp.Executor(1) as executor:
    for value in (7, 8):
        LIMIT = value
        print(*(executor.submit(function).result(30) for function in functions))
    LATER = 9
    print(executor.submit(lambda: sorted(name for name in globals() if name.isupper())).result(30))
"""
BY_TEXT_PRINTS = """\
7 9 entry 7 7
8 10 entry 8 8
['LATER', 'LIMIT', 'STEP']
"""

PROGRAMS = {
    "initializer": (INITIALIZER, INITIALIZER_PRINTS),
    "helpers": (HELPERS, "all compared\n"),
    "objects": (OBJECTS, "2 4 6 8 10 12 14 16 18 20\nTrue 0\n"),
    "changes": (CHANGES, CHANGES_PRINTS),
    "unsent": (UNSENT, UNSENT_PRINTS),
    "anew": (ANEW, ANEW_PRINTS),
    "by text": (BY_TEXT, BY_TEXT_PRINTS),
}
QUICK = {
    "initializer": "file", "helpers": "stdin", "objects": "-c", "changes": "file", "anew": "file",
    "by text": "-c",
}  # fmt: skip
"""How `make test` runs a program. The other ways are long tests."""


def run(program: str, how: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """Runs a program from a file, from standard input, or with `-c`."""
    (folder / "program.py").write_text(program)
    arguments = {"file": ["program.py"], "stdin": ["-"], "-c": ["-c", program]}[how]
    return subprocess.run(
        [sys.executable, *arguments],
        input=program if how == "stdin" else None,
        cwd=folder,
        env=environ(),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "how"),
    [
        pytest.param(name, how, marks=() if QUICK.get(name) == how else pytest.mark.long)
        for name in PROGRAMS
        for how in ("file", "stdin", "-c")
    ],
)
@pytest.mark.sampled(4)
def test_functions_of_a_script_run_elsewhere_as_in_the_script(
    name: str, how: str, tmp_path: Path
) -> None:
    program, prints = PROGRAMS[name]
    done = run(program, how, tmp_path)
    assert (done.stdout, done.stderr) == (prints, "")


OTHER = """
import pickle, sys
import otp

class Item:
    def __init__(self, n):
        self.n = n

def work(item):
    import __main__
    copy = pickle.loads(pickle.dumps(item))
    return NAME, __main__.NAME, Item(copy.n + 1)

NAME = sys.argv[2]
with otp.Node(sys.argv[1]) as node, otp.Executor(node) as executor:
    for n in range(20):
        here, there, item = executor.submit(work, Item(n)).result(30)
        assert (here, there, type(item), item.n) == (NAME, NAME, Item, n + 1)
"""


@pytest.mark.long
def test_two_programs_share_a_pool(on_shared_node, tmp_path: Path) -> None:
    """Both have a class `Item`, and each call sees that of its own program."""
    import otp

    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1)]))
    programs = [
        subprocess.Popen([sys.executable, "-c", OTHER, node.run_dir, name], env=environ())
        for name in ("one", "two")
    ]
    assert [program.wait(60) for program in programs] == [0, 0]


FOLDER = """
import otp
from .rates import double

def work(n):
    from .rates import RATE
    return double(n) + RATE

if __name__ == "__main__":
    with otp.Executor(1) as executor:
        print(executor.submit(work, 4).result(30))
"""


@pytest.mark.long
def test_a_script_uses_modules_of_its_folder(tmp_path: Path) -> None:
    package = tmp_path / "shop"
    package.mkdir()
    (package / "__init__.py").touch()
    (package / "rates.py").write_text("RATE = 3\ndef double(n):\n    return 2 * n\n")
    (package / "main.py").write_text(FOLDER)
    done = subprocess.run(
        [sys.executable, "-m", "shop.main"],
        cwd=tmp_path,
        env=environ(),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.stdout, done.stderr) == ("11\n", "")
