"""States meet classes that are older or newer than the one that saved them."""

import dataclasses
import subprocess
import sys
import uuid
from collections import deque
from typing import TypedDict

import msgspec
import pydantic
import pytest

import otp
from otp.durable.checks.checking import ClassCheck
from otp.durable.classes.state import Loaded
from otp.durable.cluster.version_rule import Decision, decide
from otp.durable.rows import Later, State, encode
from otp.durable.runner import NoLimits, Runner
from otp.testing import DurableKit


class Customer(otp.Durable):
    email: str = ""

    def set(self, email: str) -> None:
        self.email = email


class Renamed(otp.Durable):
    contact: str = ""
    version: int = 7

    def read(self) -> str:
        return self.contact


class Upgraded(Renamed, version=2, upgrade=lambda saved, _: {"contact": saved["email"]}):
    pass


@pytest.fixture
def kit():
    kit = DurableKit({"c": Customer})
    kit.ref(Customer, "c", key="k").set("a@b")
    return kit


def test_a_read_saves_the_upgrade_and_an_older_class_refuses_it(kit):
    kit.deploy("c", Upgraded)
    assert kit.ref(Upgraded, "c", key="k").read() == "a@b"
    kit.deploy("c", Customer)
    with pytest.raises(otp.Undecodable, match="has version 2, but Customer has version 1"):
        kit.ref(Customer, "c", key="k").set("lost")
    kit.deploy("c", Upgraded)
    assert kit.state("c", "k").contact == "a@b"


@pytest.mark.parametrize(
    ("upgrade", "text"),
    [
        (lambda saved, _: saved["mail"], "raised KeyError: 'mail'"),
        (lambda saved, _: None, "return the dict"),
        (lambda saved, _: {"contact": object()}, "cannot be saved"),
        (lambda saved, _: {"contact": 5}, "cannot read the saved field 'contact'"),
    ],
)
def test_a_broken_upgrade_changes_nothing(kit, upgrade, text):
    kit.deploy("c", type("Broken", (Renamed,), {}, version=2, upgrade=upgrade))
    with pytest.raises(otp.Undecodable, match=text):
        kit.ref(Renamed, "c", key="k").read()
    kit.deploy("c", Customer)
    assert kit.state("c", "k").email == "a@b"


@pytest.mark.parametrize("keywords", [{"version": 2}, {"upgrade": dict}, {"version": "2"}])
def test_a_version_needs_a_number_and_an_upgrade(keywords):
    with pytest.raises(TypeError, match="version"):
        type("Wrong", (otp.Durable,), {}, **keywords)


# ---------------------------------------------------------------- nested fields


@dataclasses.dataclass(frozen=True)
class Seat:
    seat: int


class SeatModel(pydantic.BaseModel):
    seat: int


class SeatStruct(msgspec.Struct):
    seat: int


class SeatDict(TypedDict):
    seat: int


class SeatArray(msgspec.Struct, array_like=True):
    seat: int


def holder(hint):
    return type("Holder", (otp.Durable,), {"__annotations__": {"value": hint}, "value": None})


def rewritten(hint, saved, change):
    loaded = Loaded(holder(hint), encode({"value": saved}))
    change(loaded.object.value)
    state = loaded.changed_state()
    return state and msgspec.msgpack.decode(state)["value"]


@pytest.mark.parametrize("record", [Seat, SeatModel, SeatStruct, SeatDict])
def test_unknown_nested_fields_stay_with_their_record(record):
    a, b = {"seat": 1, "refunded": True}, {"seat": 2, "refunded": False}
    assert rewritten(list[record], [a, b], list.reverse) == [b, a]
    assert rewritten(deque[record | None], [a, b], deque.popleft) == [b]
    assert rewritten(dict[int, tuple[record]], {1: [a], 2: [b]}, dict.popitem) == {1: [a]}
    assert rewritten(list[record], [a], len) is None


def test_they_also_stay_in_sets_and_arrays_and_remain_unset():
    a = {"seat": 1, "refunded": True}
    assert rewritten(set[Seat], [a, {"seat": 2}], lambda seats: seats.remove(Seat(2))) == [a]
    assert rewritten(list[SeatArray], [[1, True], [2]], list.pop) == [[1, True]]
    a |= {"otp.unset": ["refunded"]}
    assert rewritten(SeatModel, a, lambda one: setattr(one, "seat", 5)) == a | {"seat": 5}


def test_an_old_field_that_a_validator_reads_does_not_undo_a_change():
    class Migrating(SeatModel):
        @pydantic.model_validator(mode="before")
        @classmethod
        def rename(cls, data):
            return {"seat": data["place"]} if "place" in data else data

    assert rewritten(Migrating, {"place": 1}, lambda one: setattr(one, "seat", 2)) == {"seat": 2}


def test_a_read_saves_what_a_factory_has_made_up():
    @dataclasses.dataclass
    class Line:
        id: uuid.UUID = dataclasses.field(default_factory=uuid.uuid4)

    class LineModel(pydantic.BaseModel):
        id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)

    @dataclasses.dataclass
    class Filled:
        id: str = ""

        def __post_init__(self):
            self.id = self.id or str(uuid.uuid4())

    class FilledModel(pydantic.BaseModel):
        id: str = ""

        def model_post_init(self, context):
            Filled.__post_init__(self)

    @pydantic.dataclasses.dataclass
    class Validated:
        id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)

    for record in (Line, LineModel, Filled, FilledModel, Validated):
        saved = rewritten(record, {}, str)
        assert uuid.UUID(saved["id"])
        assert rewritten(record, saved, str) is None


# ---------------------------------------------------------------- the check


@pytest.mark.parametrize(
    ("cls", "saved", "text"),
    [
        (Renamed, {"email": "a"}, "looks like a rename"),
        (Customer, {"email": 5}, "cannot read"),
        (Customer, [2, {}], "has version 2"),
        (holder(list[bytes]), {"value": ["abcd1234"]}, "would be read as bytes"),
        (Upgraded, {"email": "a"}, ""),
        (Customer, {}, ""),
        (Customer, {"email": "a", "removed": 1}, ""),
    ],
)
def test_the_check_finds_states_that_do_not_fit(cls, saved, text):
    check = ClassCheck(cls, "c")
    for key in "ab":
        check.add_state(State(key, encode(saved)))
    assert [(one.count, text in one.text) for one in check.report.problems] == [(2, True)][
        : len(text)
    ]


@pytest.mark.parametrize(
    ("saved", "running", "new", "errors"),
    [
        ("ac", "abc", "ab", 0),  # c is removed or rolled back, and the key is older than b
        ("ab", "a", "ac", 0),  # c is added, long after b was removed
        ("ab", "ac", "ac", 0),
        ("ab", "ac", "cd", 2),
    ],
)
def test_earlier_changes_of_a_class_do_not_look_like_a_rename(saved, running, new, errors):
    def with_fields(names):
        record = pydantic.create_model("Record", **dict.fromkeys(names, (int, 0)))

        class Holder(otp.Durable):
            value: record | None = None

            def put(self, value: record) -> None: ...

        return Holder

    check = ClassCheck(with_fields(new), "c", Runner(with_fields(running), "c", NoLimits()).compare)
    fields = {"value": dict.fromkeys(saved, 1)}
    check.add_state(State("k", encode(fields)))
    check.add_call("c", Later("k", "id", 0.0, "", encode({"type": "put", **fields}), 60.0))
    assert check.report.errors == errors


def test_the_check_finds_a_rename_inside_an_argument():
    class Info(pydantic.BaseModel):
        address: str = ""

    class Notes(otp.Durable):
        def note(self, info: Info) -> None: ...

    check = ClassCheck(Notes, "c")
    for key, info in (("same", {"address": "a"}), ("added", {}), ("renamed", {"contact": "a"})):
        check.add_call("c", Later(key, "id", 0.0, "", encode({"type": "note", "info": info}), 60.0))
    assert [(one.key, one.count) for one in check.report.problems] == [("renamed", 1)]


def test_the_check_tries_the_calls_of_all_children_to_this_one():
    check = ClassCheck(Customer, "c")
    for sender, to in (("c", ""), ("other", "via:c:k"), ("other", ""), ("c", "mailer")):
        check.add_call(sender, Later("k", "id", 0.0, to, encode({"type": "expire"}), 60.0))
    assert (check.report.calls, check.report.errors) == (2, 2)


@pytest.mark.parametrize(
    ("own", "agreed", "b", "c", "decision"),
    [
        (2, 1, 2, 2, Decision(agrees=True)),
        (2, 1, 2, 1, Decision(successors=("c",))),
        (2, 1, 2, None, Decision()),
        (1, 2, 2, 1, Decision(successors=("b",))),
        (1, 2, 1, 1, Decision(agrees=True)),
    ],
)
def test_no_state_is_upgraded_until_every_copy_has_the_class(own, agreed, b, c, decision):
    assert decide(own, agreed, {"b": b, "c": c}, is_empty=False) == decision


@pytest.mark.long
def test_the_kit_needs_no_pytest():
    code = "import sys; sys.modules['pytest'] = None; from otp.testing import DurableKit"
    subprocess.run([sys.executable, "-c", f"{code}; DurableKit({{}})"], check=True)
