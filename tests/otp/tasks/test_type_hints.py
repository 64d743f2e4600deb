"""Type hints of scripts and of local classes mean the same in a worker, in any syntax."""

from __future__ import annotations

import subprocess
import sys
import textwrap

import pytest

from tests.otp.programs import environ

HEAD = """
import abc, dataclasses, enum, functools, inspect, typing
import msgspec, otp
"""
# Each example defines the type `Value`, a VALUE of it, `Base` for actors, and `facts()`.
CACHED = """
class Size(enum.Enum):
    BIG = "big"
class Place(typing.NamedTuple):
    row: int
class Extra(typing.TypedDict):
    place: Place
@dataclasses.dataclass
class Value:
    size: Size
    extra: Extra
class Base: ...
VALUE = Value(Size.BIG, {"place": Place(1)})
def facts():
    return [field.name for field in dataclasses.fields(Value)]
"""
ALIASES = """
type Amount = int
type Nested[T] = list[Nested[T]] | T
type Pair[T: (int, str)] = tuple[T, T]
type Unknown = OnlyForCheckers
type Call[**P, *Ts] = typing.Callable[P, tuple[*Ts]]
type Tree = Branch | None
class Branch(msgspec.Struct):
    left: Tree
class Ordered[T: Ordered]: ...
type Term = Sum | int
class Sum(Ordered[Term]): ...
class Page[T](msgspec.Struct):
    items: list[T]
@dataclasses.dataclass
class Box[T: int]:
    type Label = str
    content: T
    label: Label
type Value = tuple[Pair[Amount], Tree, Page[Box[int]]]
Q = typing.ParamSpec("Q")
class Base[T]:
    def run[**P, R: OnlyForCheckers](self, f: typing.Callable[P, R], *a: P.args, **k: Q.kwargs): ...
VALUE = (1, 2), Branch(Branch(None)), Page([Box(1, "a")])
def facts():
    try:
        Unknown.__value__
    except NameError as error:
        yield str(error)
    shown = repr([Nested.__value__, Call.__value__, Box.Label.__value__, Base.run.__type_params__])
    yield shown.replace('main.<locals>.', '')  # an alias cannot be given another __qualname__
    yield Pair.__value__.__args__[0] is Pair.__type_params__[0]
    yield Pair.__type_params__[0].__constraints__
    yield Ordered.__type_params__[0].__bound__ is Ordered
    yield Term.__value__ == Sum | int
"""
DEFAULTS = """
Old = typing.TypeVar("Old", default=str)
type Many[T = int] = list[T]
class Base[K, V = bytes]: ...
type Value = Many[int]
VALUE = [1]
def facts():
    return Old.__default__, Many.__type_params__[0].__default__, Base[int].__args__
"""
LAZY = """
@dataclasses.dataclass
class Value:
    replies: list[Value]
    chain: Chain | None = None
class Chain(msgspec.Struct):
    next: Chain | None
    place: Place | None = None
class Place(typing.NamedTuple):
    extra: Extra
class Extra(typing.TypedDict):
    more: list[Extra]
@dataclasses.dataclass
class Partly:
    known: Chain
    unknown: list[OnlyForCheckers]
class Unread:
    size: int
class Base(abc.ABC):
    @functools.cache
    def cached(self, value: OnlyForCheckers) -> Value: ...
VALUE = Value([Value([])], Chain(Chain(None, Place({"more": []}))))
def facts(unused: OnlyForCheckers = None):
    yield dataclasses.fields(Partly)[0].name, Partly(1, 2).unknown
    yield inspect.get_annotations(Unread), Base().cached(1)
"""
USE = """
def convert(plain) -> Value:
    return msgspec.convert(plain, Value)
class Plain(Base, otp.Actor):
    def echo(self, value: Value) -> Value:
        return convert(msgspec.to_builtins(value))
    def look(self):
        return list(facts())
class Saved(Base, otp.Durable):
    values: list[Value] = []
    def add(self, value: Value) -> list[Value]:
        self.values.append(value)
        return self.values

assert convert(msgspec.to_builtins(VALUE)) == VALUE
saved = otp.ChildSpec("saved", Saved, durable={"dir": "data", "shards": 1})
with otp.start(otp.Supervisor("root", children=[otp.ChildSpec("plain", Plain), saved])) as node:
    plain = node.ref(Plain, "plain", timeout=60)
    assert plain.look() == list(facts()), plain.look()
    assert plain.echo(VALUE) == VALUE
    for count in (1, 2):
        assert node.ref(Saved, "saved", key="a", timeout=60).add(VALUE) == [VALUE] * count
with otp.Executor(1) as executor:
    assert executor.submit(lambda: list(facts())).result(60) == list(facts())
    assert executor.submit(convert, msgspec.to_builtins(VALUE)).result(60) == VALUE
"""


def run(folder, body, place):
    local = f"{HEAD}def main():{textwrap.indent(body, '    ')}"
    scripts = {
        "script": HEAD + body,
        "function": f"{local}main()",
        "module": "import library; library.main()",
    }
    (folder / "library.py").write_text(local)
    (folder / "app.py").write_text(scripts[place])
    command = [sys.executable, "app.py"]
    done = subprocess.run(
        command, cwd=folder, env=environ(), capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.long
@pytest.mark.parametrize("place", ["script", "function", "module"])
@pytest.mark.parametrize(
    "example",
    [
        pytest.param(CACHED, id="cached"),
        pytest.param(ALIASES, id="aliases"),
        pytest.param(DEFAULTS, id="defaults"),
        pytest.param(LAZY, id="lazy"),
    ],
)
@pytest.mark.sampled(4)
def test_hints_reach_actors_durable_actors_and_executors(tmp_path, example, place):
    run(tmp_path, example + USE, place)


SERVER = """
class Get(otp.Request[int], frozen=True): ...
class Put(otp.Request[int], frozen=True): ...
class Drop(otp.Request[int], frozen=True): ...
type Or[T] = T | Drop
type Writes = Or[Put]
class Store(otp.GenServer):
    def __init__(self, size: OnlyForCheckers):
        self.size = size
    def handle_call(self, request: Get | Writes, sender):
        return self.size + [Get, Put, Drop].index(type(request))

child = otp.ChildSpec("store", Store, args={"size": 1})
with otp.start(otp.Supervisor("root", children=[child])) as node:
    assert [node.call("store", kind(), timeout=60) for kind in (Get, Put, Drop)] == [1, 2, 3]
"""


@pytest.mark.long
def test_a_server_may_have_aliases_for_requests_and_unknown_names_in_its_constructor(tmp_path):
    run(tmp_path, SERVER, "script")


STREAM = """
type Rows[T] = typing.Iterator[list[T]]
class Table(otp.Actor):
    def rows(self) -> Rows[int]:
        return ([n] for n in range(2))

with otp.start(otp.Supervisor("root", children=[otp.ChildSpec("table", Table)])) as node:
    assert list(node.ref(Table, "table", timeout=60).rows()) == [[0], [1]]
"""


@pytest.mark.long
def test_an_alias_of_an_iterator_makes_a_stream(tmp_path):
    run(tmp_path, STREAM, "script")
