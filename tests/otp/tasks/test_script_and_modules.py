"""What a script shares with modules arrives in workers: their objects, subclasses and hooks."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.otp.programs import run_python
from tests.otp.tasks.test_script_state import run

MODULES = {
    "store": """
import sqlite3
NOT_FOUND, OTHER, default = object(), object(), object()
db, later, settings = sqlite3.connect(":memory:"), None, {"rate": 1}
other_db = (line for line in "ab")
def find():
    return NOT_FOUND
def connect():
    global later
    later = sqlite3.connect(":memory:")
""",
    "again": "from store import NOT_FOUND as GONE",
    "log_setup": """
from loguru import logger
logger.remove()
logger.add("out.log", format="{message}")
""",
    "library": """
TABLE, CREATED = {}, []
class Plugin:
    by_name, seen = {}, []
    def __init_subclass__(cls, name="unnamed"):
        Plugin.by_name[name] = cls
        Plugin.seen.append((name, getattr(cls, "level", None), "run" in vars(cls)))
class Strict:
    by_name = {}
    def __init_subclass__(cls, *, name):
        Strict.by_name[name] = cls
class Instantiated:
    name, all = "base", {}
    def __init_subclass__(cls):
        Instantiated.all[cls.name] = cls()
class Listed:
    def __init_subclass__(cls, into=None):
        if into is not None:
            into[cls.__name__] = cls
class Meta(type):
    def __new__(meta, name, bases, body, key=None):
        CREATED.append((key, body.get("size"), getattr(body.get("Options"), "table", None)))
        return super().__new__(meta, name, bases, body)
    def __init__(cls, name, bases, body, key=None):
        if bases:
            cls.children.append(name)
        else:
            cls.children = []
class Prepared:
    by_name, classes = {}, []
    def __init_subclass__(cls):
        if cls.__name__ in Prepared.by_name:
            raise ValueError("a duplicate")
        Prepared.by_name[cls.__name__] = cls
        Prepared.classes.append(cls)
        getattr(cls, "prepare", int)()
class Shell:
    def __init_subclass__(cls):
        for name in [name for name in vars(cls) if name.startswith("do_")]:
            cls.commands.append(name)
            setattr(cls, name + "_later", None)
class Rule: pass
class BuiltIn(Rule): pass
def rules():
    return [rule.__name__ for rule in Rule.__subclasses__()]
""",
    "plug_in": "import library\nclass Plugged(library.Rule): pass",
}
HEAD = """
import otp

def compare(executor, function, *arguments):
    there, here = executor.submit(function, *arguments).result(30), function(*arguments)
    assert there == here, (there, here)

def same(*functions, **options):
    with otp.Executor(1, **options) as executor:
        for function in functions:
            compare(executor, function)
"""

SENTINELS = """
import store
from again import GONE as gone
from store import find, settings

settings["rate"] = 2        # it can be pickled, so it is copied
store.default = gone        # in a worker, that is still another object
store.MINE = MINE = object()
BOX = {"other": [store.OTHER], "mine": MINE}

def by_default(value=store.NOT_FOUND):
    return value is find()

with otp.Executor(1) as executor:
    compare(executor, lambda: find() is gone)
    compare(executor, by_default)
    compare(executor, by_default, gone)
    compare(executor, find)
    compare(executor, lambda: (BOX["other"][0] is store.OTHER, BOX["mine"] is MINE))
    compare(executor, lambda: [store.OTHER, settings["rate"]])
"""

SENTINEL_OF_A_MODULE_THAT_WORKERS_LACK = """
import importlib.util, sys
spec = importlib.util.spec_from_file_location("elsewhere", "store.py")
module = sys.modules["elsewhere"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(module)
NOT_FOUND, db = module.NOT_FOUND, module.db

class Row:
    def save(self):
        db.commit()

same(lambda: (type(NOT_FOUND), Row))
"""

UNUSED_CONNECTION = """
import library
from store import db

class Row(library.Plugin):
    def save(self):
        db.commit()

def kind():
    return type(Row()).__name__

same(kind, lambda: globals()["kind"]())
"""

INITIALIZED_CONNECTION = """
import sqlite3
from store import db

def prepare():
    global db
    db = sqlite3.connect(":memory:")

same(lambda: db.execute("select 7").fetchone(), initializer=prepare)
"""

ASSIGNED_CONNECTION = """
import sqlite3, store
store.db = db = sqlite3.connect("real.db")

with otp.Executor(1) as executor:
    error = executor.submit(lambda: db.commit()).exception(30)
assert type(error) is TypeError, error
"""

SUBCLASSES = """
import abc, gc, sqlite3
DB = sqlite3.connect(":memory:")

class Rule(abc.ABC): pass
class Zero(Rule): pass
class Connected(Rule):
    db = DB
class Lazy(Rule):
    lines = (line for line in "ab")
class Both(Lazy, Zero): pass
MADE = [type(name, (Rule,), {}) for name in "pq"]

def family(cls=None):
    return [(child.__name__, family(child)) for child in (cls or Rule).__subclasses__()]

with otp.Executor(1) as executor:
    compare(executor, lambda: Both.__name__)    # these arrive before their turn
    compare(executor, family)
    class Late(Zero): pass
    compare(executor, family)
    MADE.append(type("r", (Late,), {}))
    compare(executor, family)
    class Moved(Rule): pass
    compare(executor, lambda: family())
    class Moved(Zero): pass
    executor.submit(family).result(30)
    gc.collect()
    compare(executor, family)
"""

SUBCLASSES_OF_A_MODULE = """
import library, plug_in
class Mine(library.Rule): pass

same(lambda: library.rules())
with otp.Executor(1) as executor:
    compare(executor, lambda cls: [*map(str, cls.__subclasses__())], library.Rule)
"""

LOCAL_CLASSES = """
def main():
    class Base:
        known = []
        def __init_subclass__(cls, number=0):
            Base.known.append((cls.__name__, number))
    class One(Base, number=1): pass
    class Two(Base, number=2): pass

    same(lambda: Base.__subclasses__(), lambda: (Base.known, One), lambda: Base.__subclasses__())
    assert Base.known == [("One", 1), ("Two", 2)]

main()
"""

KEYWORDS = """
import library
PREFIX, MINE = "x", {}

class First(library.Plugin, name="first"):
    level = 3
    def run(self):
        return super().__repr__()[:3]
class Second(library.Plugin, name=f"{PREFIX}-second"): pass
class Computed(library.Strict, name="computed".upper()): pass
class Made(library.Instantiated):
    name = "made"
    def __init__(self):
        super().__init__()
        self.prefix = PREFIX
class InScript(library.Listed, into=MINE): pass
class InModule(library.Listed, into=library.TABLE): pass
class Parent(metaclass=library.Meta, key="parent"):
    size = 1
    class Options:
        table = "parents"
class Child(Parent, key="child"): pass

same(
    lambda: (First().run(), Second, library.Plugin.by_name, library.Plugin.seen),
    lambda: (Computed, library.Strict.by_name),
    lambda: (Made, [*library.Instantiated.all], library.Instantiated.all["made"].prefix),
    lambda: (MINE, InScript, InModule, library.TABLE),
    lambda: (Child.children, library.CREATED),
)
"""

OTHER_NAMES = """
import collections, dataclasses, enum, typing

def make():
    class Local:
        def value(self):
            return Local.__name__
    return Local

Made, Pair = make(), collections.namedtuple("Point", "x y")
Colour, Options = enum.Enum("Paint", "red"), typing.TypedDict("Settings", {"size": int})
Record = dataclasses.make_dataclass("Record", ["x"])

same(lambda: (Made().value(), Made, Pair(1, 2), Colour.red, Options(size=1), Record(1)))
"""

CTYPES = """
import ctypes
from ctypes import POINTER, c_int

class Point(ctypes.Structure):
    _fields_ = [("x", c_int), ("more", ctypes.c_double * 2), ("bits", ctypes.c_uint, 3)]
    def moved(self):
        return self.x + STEP
class Named(Point):
    _fields_ = [("name", ctypes.c_char * 4)]
class Either(ctypes.Union):
    _fields_ = [("point", Point), ("number", c_int)]
class Packet(ctypes.BigEndianStructure):
    _fields_ = [("kind", ctypes.c_uint16), ("parts", ctypes.c_uint32 * 2)]
class Owner(ctypes.Structure): pass
class Item(ctypes.Structure):
    _fields_ = [("owner", POINTER(Owner)), ("notify", ctypes.CFUNCTYPE(c_int, c_int))]
Owner._fields_ = [("item", Item), ("next", POINTER(Owner))]
STEP, Points, origin = 5, Point * 3, Point(4)

with otp.Executor(1) as executor:
    compare(executor, lambda: ctypes.sizeof(Item))
    compare(executor, lambda: [*map(ctypes.sizeof, (Owner, Named, Points))])
    compare(executor, lambda: (Either(number=3).point.x, bytes(Packet(1, (2, 3)))))
    compare(executor, lambda: POINTER(Point)(origin)[0].moved())
    compare(executor, lambda points: points[1].moved(), Points(Point(1), Point(7)))
    compare(executor, origin.moved)
    assert type(executor.submit(Named, 3).result(30)) is Named
"""

LIBRARIES = """
import dataclasses, enum, typing
import msgspec, pydantic, yaml
T = typing.TypeVar("T")

class Model(pydantic.BaseModel, frozen=True):
    x: int = 1
class Closed(Model, extra="forbid"): pass
class Box(typing.Generic[T]): pass
class IntBox(Box[int]): pass
class Colour(enum.Enum): pass
class Paint(Colour):
    RED = 1
class Event(msgspec.Struct, tag=True): pass
class Opened(Event, tag="opened"): pass
class Monster(yaml.YAMLObject):
    yaml_tag, yaml_loader = "!monster", yaml.SafeLoader

same(
    lambda: [cls.__subclasses__() for cls in (Model, Box, Colour, Event)],
    lambda: (Closed(x="2"), Closed.model_json_schema()),
    lambda: type(yaml.safe_load("!monster {legs: 3}")) is Monster,
)
"""

ACTOR = """
from store import NOT_FOUND, find

class Rule: pass
class NoTabs(Rule): pass

class Checker(otp.GenServer):
    def handle_call(self, request: object, sender: otp.From[object]) -> object:
        return find() is NOT_FOUND, request is NOT_FOUND, Rule.__subclasses__()

with otp.start(otp.Supervisor("root", [otp.ChildSpec("checker", Checker)])) as node:
    assert node.call("checker", NOT_FOUND) == (True, True, [NoTabs])
"""

PROGRAMS = {
    "sentinels": SENTINELS,
    "sentinel of a module that workers lack": SENTINEL_OF_A_MODULE_THAT_WORKERS_LACK,
    "unused connection": UNUSED_CONNECTION,
    "initialized connection": INITIALIZED_CONNECTION,
    "assigned connection": ASSIGNED_CONNECTION,
    "subclasses": SUBCLASSES,
    "subclasses of a module": SUBCLASSES_OF_A_MODULE,
    "local classes": LOCAL_CLASSES,
    "keywords": KEYWORDS,
    "other names": OTHER_NAMES,
    "ctypes": CTYPES,
    "libraries": LIBRARIES,
    "actor": ACTOR,
}
QUICK = ("sentinels",)


def run_with_modules(program: str, folder: Path, how: str = "file") -> list[str]:
    """Runs a program that must succeed, and returns the lines of its stderr."""
    for name, source in MODULES.items():
        (folder / f"{name}.py").write_text(source)
    done = run(HEAD + program, how, folder)
    assert done.returncode == 0, done.stderr
    # The notice about set-up at the top level has its own tests.
    return [line for line in done.stderr.splitlines() if "run_script" not in line]


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name in QUICK else pytest.mark.long) for name in PROGRAMS],
)
@pytest.mark.sampled(2)
def test_a_worker_gets_the_result_of_a_direct_call(name: str, tmp_path: Path) -> None:
    assert run_with_modules(PROGRAMS[name], tmp_path) == []


CONNECTION = """
import warnings
import store
from store import db as connection
warnings.simplefilter("error")
warnings.filterwarnings("ignore", "unclosed database")  # Python 3.13 says so at the exit

class Table:
    db = connection

def by_default(db=connection):
    return db is store.db

same(lambda: connection.execute("select 7").fetchone(), lambda: Table.db is connection)
same(by_default)
"""


@pytest.mark.long
@pytest.mark.parametrize("how", ["file", "stdin"])
def test_an_object_that_cannot_be_pickled_is_imported_with_one_notice(how, tmp_path: Path) -> None:
    (line,) = run_with_modules(CONNECTION, tmp_path, how)
    assert "store.db" in line


@pytest.mark.long
def test_a_logger_comes_from_the_module_that_configures_it(tmp_path: Path) -> None:
    run_with_modules("from log_setup import logger\nsame(lambda: logger.info('hi'))", tmp_path)
    assert (tmp_path / "out.log").read_text() == "hi\nhi\n"


@pytest.mark.long
def test_a_class_keeps_its_name_in_a_registry_without_the_source(tmp_path: Path) -> None:
    program = """
import library
class Mine(library.Plugin, name="mine"): pass
same(lambda: (Mine, library.Plugin.by_name))
"""
    assert run_with_modules(program, tmp_path, "stdin") == []


@pytest.mark.long
def test_a_subclass_that_cannot_be_sent_is_named_and_fails_no_call(tmp_path: Path) -> None:
    program = """
class Rule: pass
class Fine(Rule): pass
def make(lines):
    class Lazy(Rule):
        source = lines
    return Lazy
KEPT = [make(line for line in "ab")]
with otp.Executor(1) as executor:
    assert executor.submit(lambda: Rule.__subclasses__()).result(30) == [Fine]
"""
    (line,) = run_with_modules(program, tmp_path)
    assert "Lazy" in line
    assert "generator" not in line  # the text of an error may have a password


HOOK_THAT_FAILS_LATE = """
import library
SETTINGS = {"size": 1}
class Mine(library.Prepared):
    @classmethod
    def prepare(cls):
        cls.size = SETTINGS["size"]
same(lambda: (Mine.size, library.Prepared.by_name, library.Prepared.classes))
"""

HOOK_THAT_DERIVES_FROM_THE_BODY = """
import library
class Base(library.Shell):
    commands = []
class Mine(Base):
    def do_it(self): pass
same(lambda: Base.commands, lambda: ([n for n in dir(Mine) if "do_" in n], Base.commands))
"""

CLASSES_WITHOUT_AN_IMPORTABLE_NAME = """
import dataclasses, threading
Keys, Lock = type({}.keys()), type(threading.Lock())
Made = dataclasses.make_dataclass("Made", ["size"])
same(lambda: (isinstance({}.keys(), Keys), isinstance(threading.Lock(), Lock), repr(Made(1))))
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "program",
    [HOOK_THAT_FAILS_LATE, HOOK_THAT_DERIVES_FROM_THE_BODY, CLASSES_WITHOUT_AN_IMPORTABLE_NAME],
    ids=["failing hook", "deriving hook", "no importable name"],
)
def test_a_class_is_the_same_in_a_worker(program: str, tmp_path: Path) -> None:
    assert run_with_modules(program, tmp_path) == []


@pytest.mark.long
def test_a_changing_variable_does_not_repeat_the_search_for_subclasses(tmp_path: Path) -> None:
    program = """
from unittest import mock
import library
from otp.core import script_subclasses
find = script_subclasses.find = mock.Mock(wraps=script_subclasses.find)
with otp.Executor(1) as executor:
    for number in range(20):
        if number == 10:
            kept = [type("Late", (library.Rule,), {})]
        compare(executor, lambda: (number, library.Rule, library.rules()))
assert find.call_count < 10, find.call_count
"""
    assert run_with_modules(program, tmp_path) == []


SUBMODULES = """
import wsgiref.headers, xml.dom.minidom, xml.sax.saxutils

def parse():
    return xml.dom.minidom.parseString("<a/>").documentElement.tagName

class Page:
    package = wsgiref

    def headers(self):
        return self.package.headers.Headers([("a", "b")])["a"]

same(parse, lambda: Page().headers())
same(lambda: xml.sax.saxutils.escape("<"))
"""


@pytest.mark.long
def test_a_worker_imports_the_submodules_that_the_code_uses(tmp_path: Path) -> None:
    assert run_with_modules(SUBMODULES, tmp_path) == []


REPORT = """
out, MISSING = open("report.txt", "w"), object()
"""
IMPORT_WITH_AN_EFFECT = """
import app.parts.report
from app.parts.report import MISSING, out
print("header", file=out, flush=True)

def by_name(is_used=False):
    return is_used and next(out.name for _ in range(1))
def by_package(is_used=False):
    return is_used and app.parts.report.out.name
def by_default(value=MISSING):
    return value is MISSING
def with_own():
    globals().setdefault("out", "own")
    return out

with otp.Executor(1) as executor:
    for function in (by_name, by_package, by_default):
        compare(executor, function)
    assert executor.submit(with_own).result(30) == "own"
with open("report.txt") as file:
    assert file.read() == "header\\n"

same(lambda: by_name(True))
same(lambda: by_package(True))
out.close()
"""


@pytest.mark.long
def test_a_worker_imports_a_module_only_when_a_call_needs_it(tmp_path: Path) -> None:
    (tmp_path / "app/parts").mkdir(parents=True)
    (tmp_path / "app/parts/report.py").write_text(REPORT)

    notice, *_ = run_with_modules(IMPORT_WITH_AN_EFFECT, tmp_path)

    assert "report.out" in notice


SIBLINGS = """
import app.first, app.parts.second
same(lambda: app.first.ONE + app.parts.second.TWO)
"""


@pytest.mark.long
def test_a_submodule_is_found_after_another_has_imported_its_package(tmp_path: Path) -> None:
    (tmp_path / "app/parts").mkdir(parents=True)
    (tmp_path / "app/first.py").write_text("import app.parts\nONE = 1")
    (tmp_path / "app/parts/second.py").write_text("TWO = 2")

    assert run_with_modules(SIBLINGS, tmp_path) == []


BUILTINS = """
from store import db

def namespace():
    rows = (db.execute(query) for query in ())
    __builtins__.one = __builtins__.len([rows])
    variables = {}
    exec("__builtins__['two'] = 2; total = one + two", variables)
    return variables

with otp.Executor(1) as executor:
    assert eval("abs(total)", executor.submit(namespace).result(30)) == 3
"""


@pytest.mark.long
def test_a_function_that_may_import_a_variable_has_the_usual_builtins(tmp_path: Path) -> None:
    (notice,) = run_with_modules(BUILTINS, tmp_path)

    assert "store.db" in notice


FULL_SPEED = """
import sys
import store
from store import db, other_db
RATE, calls = 2, 0

def is_fast():
    "Python has its fast path only for exact dicts."
    frames = [sys._getframe(), next(sys._getframe() for _ in "a"), (lambda: sys._getframe())()]
    return [type(frame.f_builtins) is type(frame.f_globals) is dict for frame in frames]

def direct(is_used):
    return is_used and db is store.db, is_fast()
def inner(is_used):
    return [db is store.db and abs(RATE) for _ in range(is_used)], is_fast()
def evaluates():
    class Table:
        rate = RATE
    rows = [db for _ in ()]
    return Table.rate, eval("RATE + rate", None, {"rate": 1}), "RATE" in globals(), is_fast()
def keeps_out():
    rows = [db for _ in ()]
    try:
        return eval("RATE", {})
    except NameError:
        return "hidden"
def counted():
    return calls
def closure():
    return lambda: (RATE, db is store.db)

FAST = [True] * 3
with otp.Executor(1) as executor:
    assert executor.submit(direct, False).result(30) == (False, FAST)
    assert executor.submit(inner, False).result(30) == ([], FAST)
    assert executor.submit(lambda: is_fast()).result(30) == FAST
    assert executor.submit(evaluates).result(30) == (2, 3, True, FAST)
    assert executor.submit(keeps_out).result(30) == "hidden"
    RATE = 3
    assert executor.submit(inner, True).result(30) == ([3], FAST)
with otp.Executor(1) as executor:
    assert executor.submit(closure).result(30).__globals__ is globals()

def assigns(is_used):
    global calls
    calls += 1
    return next((db is store.db for _ in range(is_used)), None), is_fast()

with otp.Executor(1) as executor:
    assert not executor.submit(lambda is_used=False: is_used and other_db).result(30)
    assert executor.submit(assigns, False).result(30)[1][0]
    assert executor.submit(assigns, True).result(30) == (True, FAST)
    assert executor.submit(counted).result(30) == 2
"""


@pytest.mark.long
def test_only_a_function_that_names_an_imported_object_is_slow(tmp_path):
    notice, _ = run_with_modules(FULL_SPEED, tmp_path)

    assert "slow" in notice
    assert "`import store`" in notice


VIEW = """
import inspect, typing, warnings
import cloudpickle
from store import db
from . import sibling
LIMIT = 5

def look_around(number: "int" = 0):
    from . import sibling as again
    rows = [db for _ in range(number)]
    try:
        undefined
    except NameError as error:
        name = error.name
    copy = cloudpickle.loads(cloudpickle.dumps(lambda: LIMIT))
    caller = inspect.currentframe().f_globals
    return again is sibling, name, copy(), caller.copy()["LIMIT"], dict(caller)["LIMIT"], (
        typing.get_type_hints(look_around, localns={}), eval("LIMIT", caller, {}),
        (caller | {})["LIMIT"], (lambda: 0).__module__
    )

same(look_around)
"""


@pytest.mark.long
def test_a_function_that_may_import_a_variable_has_the_usual_globals(tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/sibling.py").touch()
    (tmp_path / "app/job.py").write_text(HEAD + VIEW)
    (tmp_path / "store.py").write_text(MODULES["store"])

    command = [sys.executable, "-m", "app.job"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr


UNLOADABLE = """
import otp

class Rate:
    def __reduce__(self):
        return int, ("high",)

rate = Rate()
with otp.Executor(1) as executor:
    first, second = [executor.submit(lambda: (rate, n)).exception() for n in range(2)]
assert "while a worker loaded rate from your script" in " ".join(first.__notes__), first
assert "rate cannot be sent to another process: ValueError" in str(second), second
"""


@pytest.mark.long
def test_a_variable_that_a_worker_cannot_load_is_named() -> None:
    assert run_python("-c", UNLOADABLE).stderr == ""
