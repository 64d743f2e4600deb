"""What travels by value between our own processes, and arrives as if it had been imported."""

from __future__ import annotations

import importlib
import subprocess
import sys
import threading
import types
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from otp.core import pickled, pickling, script_pickler
from otp.core import script as scripts
from otp.core.hints import older_structs
from otp.core.imports.importer import is_importable
from otp.core.messages import Message, Reason, Request
from otp.durable.classes.state import Loaded
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX

SCRIPT = '''
from __future__ import annotations
from typing import Generic, TypeVar
import msgspec, otp

T = TypeVar("T")

class Add(otp.Request[int], frozen=True, tag="add"):
    """Adds."""
    n: int
    step: int = 1
    notes: list[str] = msgspec.field(default_factory=list)

    def total(self) -> int:
        return self.n * self.step

    @property
    def double(self) -> int:
        return 2 * self.n

    @classmethod
    def one(cls) -> Add:
        return cls(1)

class AddMore(Add, frozen=True, kw_only=True, tag="more"):
    more: Point

class Point(msgspec.Struct, order=True, array_like=True):
    x: int = 0
    y: int = 0

    def __post_init__(self) -> None:
        if self.x < 0:
            raise ValueError("below zero")

class Box(msgspec.Struct, Generic[T]):
    inside: T

class Strict(
    msgspec.Struct,
    forbid_unknown_fields=True,
    omit_defaults=True,
    repr_omit_defaults=True,
    tag_field="kind",
):
    a: int = 0

class Counter(otp.GenServer):
    refuses = (KeyError,)

    def handle_call(self, request: Add, sender: otp.From[int]) -> int:
        return request.total()

def tripled(n: int) -> int:
    return 3 * Point(n).x
'''


@pytest.fixture
def script(monkeypatch: pytest.MonkeyPatch) -> Iterator[types.ModuleType]:
    """A script's `__main__`, gone before anything is loaded: as in a worker."""
    module = types.ModuleType("__main__")
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "__main__", module)
        exec(compile(SCRIPT, "script.py", "exec"), module.__dict__)
        yield module


@contextmanager
def other_process() -> Iterator[None]:
    """Here, `__main__` is another module, and no class or program of this process is known."""
    with (
        patch.dict(sys.modules, __main__=types.ModuleType("__main__")),
        patch.object(scripts, "_programs", {}),
        patch.object(script_pickler, "_structs", {}),
        patch.object(script_pickler, "_ids", {}),
        patch.object(older_structs, "has_any", False),
    ):
        yield


def there_and_back(value: Any) -> Any:
    """Dumped here, loaded in another process."""
    data = pickling.dumps(value)
    with other_process():
        return pickling.loads(data)


def test_a_struct_of_a_script_keeps_fields_defaults_tag_and_frozen(
    script: types.ModuleType,
) -> None:
    add = there_and_back(script.Add)
    assert add is not script.Add
    assert add.__struct_fields__ == ("n", "step", "notes")
    assert (add(2).step, add(2).notes) == (1, []) and add(2).notes is not add(2).notes
    assert add.__struct_config__.frozen and add.__struct_config__.tag == "add"
    with pytest.raises(AttributeError):
        add(2).n = 3
    assert add.__name__ == "Add" and add.__doc__ == "Adds." and add.__module__ == "__main__"
    assert issubclass(add, Request)


def test_it_keeps_methods_properties_and_class_methods(script: types.ModuleType) -> None:
    add = there_and_back(script.Add)
    assert (add(2, 5).total(), add(4).double, add.one()) == (10, 8, add(1))
    assert isinstance(add.one(), add), "what it calls itself is the class that arrived"


def test_both_classes_decode_the_same_message(script: types.ModuleType) -> None:
    add = there_and_back(script.Add)
    body = msgspec.msgpack.encode(script.Add(7, notes=["x"]))
    assert msgspec.msgpack.decode(body, type=add) == add(7, notes=["x"])
    assert msgspec.msgpack.encode(add(7, notes=["x"])) == body
    with pytest.raises(msgspec.ValidationError):
        msgspec.msgpack.decode(msgspec.msgpack.encode({"type": "add", "n": "7"}), type=add)


def test_a_derived_struct_keeps_its_base_and_its_annotations(
    script: types.ModuleType,
) -> None:
    more = there_and_back(script.AddMore)
    assert more.__struct_fields__ == ("n", "step", "notes", "more")
    assert more.__base__.__name__ == "Add" and more.__struct_config__.tag == "more"
    body = msgspec.msgpack.encode(script.AddMore(1, more=script.Point(3, 4)))
    assert msgspec.msgpack.decode(body, type=more).more.y == 4
    with pytest.raises(TypeError):
        more(1, 2, [], None)


def test_a_struct_keeps_its_other_options(script: types.ModuleType) -> None:
    point, strict = there_and_back((script.Point, script.Strict))
    assert msgspec.json.encode(point(1, 2)) == b"[1,2]" and point(1, 2) < point(1, 3)
    with pytest.raises(ValueError, match="below zero"):
        point(-1)
    assert msgspec.json.encode(strict()) == msgspec.json.encode(script.Strict())
    assert repr(strict()) == "Strict()"
    with pytest.raises(msgspec.ValidationError, match="unknown field"):
        msgspec.json.decode(b'{"b": 1}', type=strict)


def test_a_generic_struct_stays_generic(script: types.ModuleType) -> None:
    box = there_and_back(script.Box)
    assert msgspec.json.decode(b'{"inside": 3}', type=box[int]).inside == 3
    with pytest.raises(msgspec.ValidationError):
        msgspec.json.decode(b'{"inside": "x"}', type=box[int])


def test_a_class_that_is_pickled_twice_is_created_once(script: types.ModuleType) -> None:
    add, value, point, both = there_and_back(
        (script.Add, script.Add(5), script.Point(1), [script.Point, script.tripled])
    )
    assert type(value) is add and value.n == 5
    assert both[0] is type(point) and both[1](7) == 21


def test_a_class_is_the_same_in_each_message(script: types.ModuleType) -> None:
    data = [pickling.dumps(script.Add(n)) for n in (1, 2)]
    with other_process():
        one, two = map(pickling.loads, data)
        assert type(one) is type(two) is not script.Add
        answer = pickling.dumps(two)
    assert type(pickling.loads(answer)) is script.Add


def test_a_server_of_a_script_keeps_its_messages(script: types.ModuleType) -> None:
    counter = there_and_back(script.Counter)
    assert counter.refuses == (KeyError,)
    request = counter.handle_call.__globals__
    assert request.get("__name__") == "__main__"
    assert counter().handle_call(script.Add(3, 2), None) == 6


def test_a_closure_and_a_local_class_are_pickled_by_value() -> None:
    factor = 3

    class Local(msgspec.Struct, frozen=True):
        n: int = 4

        def times(self) -> int:
            return self.n * factor

    def make(n: int) -> int:
        return Local(n).times()

    makes: Callable[[int], int]
    makes, local = there_and_back((make, Local))
    assert makes(5) == 15 and local().times() == 12 and local is not Local
    assert "<locals>" in local.__qualname__
    with pytest.raises(AttributeError):
        local().n = 5


@pytest.mark.parametrize("value", [Reason, Message, Path, subprocess.run, Reason("normal")])
def test_importable_classes_are_pickled_by_name(value: Any) -> None:
    data = pickling.dumps(value)
    again = pickling.loads(data)
    assert again is value or again == value
    assert len(data) < 150


def test_whether_a_class_can_be_imported(script: types.ModuleType) -> None:
    class Local:
        pass

    stranger = type("Reason", (), {"__module__": "otp.core.messages"})
    assert [is_importable(cls) for cls in (script.Point, Local, stranger)] == [False] * 3
    assert is_importable(Reason) and is_importable(Path)


def test_a_class_of_an_unknown_module_is_not_importable() -> None:
    assert not is_importable(type("Lost", (), {"__module__": "no.such.module"}))


def test_tracebacks_of_code_that_travels_by_value_name_the_source_file() -> None:
    def crash() -> None:
        raise ValueError

    again = pickling.loads(pickling.dumps(crash))
    assert again is not crash and again.__code__.co_filename == __file__


LATE = """
import tests.otp.core.test_pickling as test
test.gate.wait()
complete = True
"""
gate = threading.Event()


def test_a_module_that_another_thread_imports_is_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`tqdm` imports `multiprocessing` while a thread of the executor pickles items."""
    (tmp_path / "otp_late.py").write_text(LATE)
    monkeypatch.syspath_prepend(tmp_path)
    first = threading.Thread(target=importlib.import_module, args=("otp_late",))
    with ThreadPoolExecutor(1) as pool:
        first.start()
        eventually(lambda: "otp_late" in sys.modules)
        found = pool.submit(pickled.imported, "otp_late")
        (waiter,) = pool._threads
        eventually(lambda: found.done() or "importlib" in str(sys._current_frames()[waiter.ident]))
        gate.set()
        assert found.result(SECONDS_MAX).complete
    first.join()
    assert pickled.imported("otp_never") is None


OPTIONS = """
import abc, msgspec
class Meta(msgspec.StructMeta, abc.ABCMeta): ...
class Base(msgspec.Struct, {base}):
    first_name: str = "a"
    kept_name: str = "b"
class Item(Base, {own}):
    kept_name: str = msgspec.field(default="b", name="kept_name")
    unit_price: int = 1
    from_: list[int] = msgspec.field(default_factory=list, name="from")
"""


@pytest.mark.long
@pytest.mark.parametrize("is_local", [False, True])
@pytest.mark.parametrize(
    ("base", "own"),
    [
        ("rename='camel'", ""),
        ("rename=str.upper", "rename={'unit_price': 'p'}"),
        ("rename='kebab', kw_only=True", "rename=None"),
        ("tag=str.lower, tag_field='kind'", ""),
        ("tag=True", "tag=False"),
        ("dict=True, weakref=True, eq=False", ""),
        ("gc=False, frozen=True", "cache_hash=True"),
        ("metaclass=Meta", ""),
    ],
)
def test_a_struct_keeps_its_encoded_names_and_inherited_options(script, base, own, is_local):
    def traits(cls):
        config = cls.__struct_config__
        options = [getattr(config, name) for name in dir(config) if name[0] != "_"]
        return msgspec.json.encode(cls()), options, cls.__match_args__, type(cls).__name__

    variables = {"__name__": "no.such.module"} if is_local else vars(script)
    exec(OPTIONS.format(base=base, own=own), variables)
    assert traits(there_and_back(variables["Item"])) == traits(variables["Item"])


SAVED = """
class Item(msgspec.Struct, rename="camel", tag=True):
    unit_price: int = 0
class Fee(msgspec.Struct, rename="kebab", tag=True):
    unit_price: int = 0
class Row(Item, tag=False, array_like=True):
    part: Item | None = None
class Cart(otp.Durable):
    lines: dict[str, list[tuple[Item | Fee, Box[Row]]]] = {}
"""


def test_a_durable_actor_reads_what_was_saved_without_the_options_of_its_structs(script):
    exec(SAVED, vars(script))
    row = ["Item", 2, {"type": "Item", "unit_price": 3}]
    older = {"a": [[{"type": "Fee", "unit_price": 1}, {"inside": row}]]}
    present = {"a": [(script.Fee(1), script.Box(script.Row(2, script.Item(3))))]}
    data = pickling.dumps(script.Cart)
    with other_process():
        cart = pickling.loads(data)
        scripts.enter()
        for lines in (older, present):
            loaded = Loaded(cart, msgspec.msgpack.encode({"lines": lines}))
            assert repr(loaded.object.lines) == repr(present)
