"""pydantic builds its models and dataclasses, and saved values stay as they are."""

import dataclasses
import enum
from collections import deque
from decimal import Decimal
from typing import Annotated, Generic, Literal
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field
from pydantic.alias_generators import to_camel
from pydantic.dataclasses import dataclass
from typing_extensions import TypedDict

from otp.cli.call import parse_request
from otp.core import codec
from otp.core.messages import Request
from otp.core.protocol.frames import MSGPACK
from otp.durable.classes.state import Loaded, read_object
from otp.durable.runner import NoLimits, Runner
from otp.values.decode import converted
from otp.values.type_check import type_problem
from otp.worker.methods import load_call, methods_of
from tests.otp.values.orders import Line, Order, Printer
from tests.otp.values.samples import SAMPLES, TWICE, T, Upload, saved, with_field

INVALID = "Line(count=-5, cents=200, note='')"
# Version 0.3.0 wrote these with that line.
STATE = bytes.fromhex("81a56c696e65739183a5636f756e74fba563656e7473ccc8a46e6f7465a0")
DURABLE_CALL = bytes.fromhex(
    "84a46c696e6583a5636f756e74fba563656e7473ccc8a46e6f7465a0a474797065a3616464a96f74702e6c6174"
    "6572d9203530363738383737313366393034363062313637323234653934353336383037a96f74702e74696d65"
    "72c2"
)
ACTOR_CALL = bytes.fromhex(
    "82a46c696e6583a5636f756e74fba563656e7473ccc8a46e6f7465a0a474797065a3616464"
)


class Kind(enum.Enum):
    CARD = "card"
    CASH = "cash"


class Card(BaseModel):
    kind: Literal[Kind.CARD]


class Cash(BaseModel):
    kind: Literal[Kind.CASH] = Kind.CASH
    id: UUID = Field(default_factory=uuid4)


@dataclasses.dataclass
class Address:
    zip_code: str = ""
    care_of: str = None  # pydantic does not validate defaults


class Phone(TypedDict):
    area_code: int


class Customer(BaseModel, alias_generator=to_camel):
    home_address: Address
    phones: list[Phone] = []


class Item(BaseModel, alias_generator=to_camel):
    item_count: int
    id: UUID = Field(default_factory=uuid4)
    at: pydantic.AwareDatetime | None = None


class Cart(BaseModel):
    items: list[Item] = []
    payments: list[Annotated[Card | Cash, Field(discriminator="kind")]] = []

    @pydantic.field_validator("items", mode="before")
    @classmethod
    def without_empty(cls, items):
        return [item for item in items if item["itemCount"]]


class Basket(BaseModel):
    item: Annotated[Item, pydantic.BeforeValidator(lambda item: item.model_copy())]


class Document(BaseModel, extra="allow"):
    id: int = Field(alias="_id")


@dataclass(config={"alias_generator": to_camel}, frozen=True)
class Payment:
    paid_by: Card | Cash
    kind: Literal[Kind.CARD] | None
    receipt: pydantic.HttpUrl


@dataclass
class Parsed:
    numbers: pydantic.Json[list[int]]
    words: Annotated[list[str], pydantic.BeforeValidator(lambda text: text.split())]


@dataclass
class Packet(Generic[T]):
    content: T
    data: bytes


@dataclass
class Letter:
    attachment: Upload


@dataclass(config={"alias_generator": to_camel})
class Price:
    net_cents: Annotated[int, Field(le=100), pydantic.AfterValidator(lambda euros: euros * 100)]


@dataclass
class Article:
    code: str

    @pydantic.field_validator("code")
    @classmethod
    def without_prefix(cls, code):
        assert code.startswith("A-")
        return code[2:]


@dataclass(config={"extra": "forbid"})
class Shelf:
    articles: list[Article]
    id: UUID = dataclasses.field(init=False, default_factory=uuid4)


@dataclasses.dataclass
class ForeignAddress:
    zip_code: Annotated[str, Field(alias="postcode")] = ""
    care_of: str = ""


class Route(BaseModel):
    abroad: ForeignAddress | None = None
    stops: list[Address]


class Parcel(BaseModel, alias_generator=to_camel):
    stops: list[Annotated[Address, pydantic.BeforeValidator(lambda fields: Address(**fields))]]


CARD = Card(kind=Kind.CARD)
VALUES = [
    CARD,
    Customer(homeAddress={"zipCode": "1"}, phones=[{"areaCode": 2}]),
    Customer(homeAddress={}),
    Cart(items=[{"itemCount": 1, "at": TWICE}]),
    Cart(payments=[CARD, Cash()]),
    Basket(item=Item(itemCount=1)),
    Document(_id=1, id="other"),
    Payment(Cash(), Kind.CARD, "https://example.org/a"),
    Parsed("[1]", "a b"),
    Line(1, 2),
    Price(5),
    Shelf([]),
    Shelf([Article("A-1")]),
    Document(**{"_id": 1, "otp.extra.other": 2}),
    Letter(SAMPLES["upload"][1]),
]


@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_valid_values_are_saved(value):
    annotation = dict[str, deque[type(value) | None]]
    cls = with_field(annotation)
    whole = {"a": deque([value, None])}
    assert type_problem(annotation) is None
    assert read_object(cls, saved(cls, whole)).value == whole


@pytest.mark.parametrize("count", [1, -5])
def test_a_new_field_gets_its_default_and_the_others_keep_their_values(count):
    @dataclass
    class Newer(Line):
        refunds: list[int] = Field(default_factory=list)

    line = converted({"count": count, "cents": 200}, Newer)
    assert dataclasses.astuple(line) == (count, 200, "", [])
    lines = [dataclasses.asdict(line), None, {"count": count, "cents": 200}]
    assert converted({"a": lines}, dict[str, list[Newer | None]]) == {"a": [line, None, line]}


def test_a_key_with_an_invalid_value_can_be_changed_and_then_stays_valid():
    def with_count(state, count):
        loaded = Loaded(Order, state)
        loaded.object.set_count(count)
        return loaded.changed_state()

    assert repr(read_object(Order, STATE).lines[0]) == INVALID
    valid = with_count(with_count(STATE, -4), 3)
    assert read_object(Order, valid).lines == [Line(3, 2)]
    with pytest.raises(TypeError, match=r"Order.lines\[0\].count .* greater than 0"):
        with_count(valid, -1)


@pytest.mark.parametrize("cls", [Route, Parcel])
def test_nested_records_that_were_saved_without_aliases_keep_their_values(cls):
    plain = {"stops": [{"zip_code": "1", "care_of": "Ann"}]}
    assert converted(plain, cls).stops == [Address("1", "Ann")]


def test_an_invalid_nested_field_is_not_replaced_by_its_default():
    with pytest.raises(msgspec.ValidationError, match="valid string"):
        converted({"home_address": {"zip_code": 1}}, Customer)


def test_a_new_object_must_obey_the_rules_of_fields_without_validators():
    line = Line(1, 2)
    line.count = 0
    with pytest.raises(TypeError, match="greater than 0"):
        saved(with_field(Line), line)


def test_only_changed_objects_are_validated():
    seen = []

    def positive(count):
        seen.append(count)
        assert count > 0
        return count

    @dataclass
    class Stock:
        count: Annotated[int, pydantic.AfterValidator(positive)]

    cls = with_field(list[Stock])
    state = saved(cls, [Stock(1), Stock(2)])
    seen.clear()
    loaded = Loaded(cls, state)
    loaded.object.value[0].count = 3
    loaded.changed_state()
    assert seen == [3]
    loaded.object.value[0].count = 0
    with pytest.raises(TypeError, match=r"value\[0\].count"):
        loaded.changed_state()


def test_pending_calls_keep_invalid_values():
    runner = Runner(Order, "orders", NoLimits())
    state = runner.run("copy", None, runner.decode(DURABLE_CALL)).state
    assert repr(read_object(Order, state).lines[0]) == INVALID
    assert repr(load_call(methods_of(Printer), MSGPACK, ACTOR_CALL)[1]["line"]) == INVALID


@pytest.mark.parametrize(
    "load",
    [
        lambda body: load_call(methods_of(Printer), MSGPACK, body)[1],
        lambda body: Runner(Order, "orders", NoLimits()).decode(body).arguments,
    ],
)
def test_validators_run_once_for_the_command_line_and_for_handles(load):
    def typed(text):
        return codec.dump(parse_request(["add", f"line={text}"]))[1]

    class Add(Request[None], frozen=True, tag="add"):
        line: Line

    arguments = {"line": Line(1, 2)}
    assert load(codec.dump(Add(**arguments))[1]) == arguments
    assert load(methods_of(Printer)["add"].dump_call(arguments, is_local=False)[1]) == arguments
    assert load(typed('{"count": 1, "cents": 2}')) == arguments
    with pytest.raises((ValueError, msgspec.ValidationError), match="greater than 0"):
        load(typed('{"count": 0}'))


def test_input_keeps_its_meaning():
    packet = converted({"content": "1.5", "data": "/w=="}, Packet[Decimal], is_input=True)
    assert packet == Packet(Decimal("1.5"), b"\xff")
    assert converted({"_id": 1, "id": 2}, Document, is_input=True) == Document(_id=1, id=2)
