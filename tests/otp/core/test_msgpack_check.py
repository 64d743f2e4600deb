"""Within a node, a value arrives as it was. To other nodes, it keeps its type or is refused."""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import enum
import uuid
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import msgspec
import pytest

import otp
from otp.core import codec, msgpack_check
from otp.core.messages import LARGE_BYTES_MIN
from otp.core.protocol.frames import CALL, ERROR, MSGPACK, PICKLE, Envelope, Failure
from otp.values.round_trip import dump_native
from tests.support.errors import raises

BERLIN = datetime.datetime(2027, 1, 1, 0, 30, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclasses.dataclass
class Order:
    cents: int


@dataclasses.dataclass
class Discounted(Order):
    off: int = 0


@dataclasses.dataclass
class Refund:
    cents: int


class Item(msgspec.Struct):
    parts: list[Item] = []


class Gift(Item):
    card: str = ""


class Point(NamedTuple):
    at: datetime.datetime


class Colour(enum.Enum):
    RED = "red"


class Charge(otp.Request[Order], frozen=True):
    order: Order | None = None
    by_day: dict[str, list[Order]] | None = None
    pair: tuple[int, Point] | None = None
    item: Item | None = None
    padding: bytes = b""


def arrives(request):
    return codec.Decoder(Charge)(*codec.dump(request))


@pytest.mark.parametrize(
    "request_",
    [
        Charge(Discounted(1000, 300)),
        Charge(by_day={"monday": [Order(1), Discounted(2)]}),
        Charge(item=Item([Item([Gift(card="for you")])])),
        Charge(Discounted(1000, 300), padding=bytes(LARGE_BYTES_MIN)),
    ],
    ids=["subclass", "nested", "struct", "large"],
)
def test_an_object_of_a_subclass_arrives_whole_or_is_refused(request_):
    assert repr(arrives(request_)) == repr(request_)
    with raises(otp.Undecodable, "its exact type", processed=False):
        codec.dump(request_, "a", "till@b")


def test_a_time_keeps_its_zone_and_leaves_the_node_in_utc():
    request_ = Charge(pair=(1, Point(BERLIN)))
    assert repr(arrives(request_)) == repr(request_)
    encoding, body = codec.dump(request_)
    frame = codec.encode_frame(Envelope(CALL, "", "", codec=encoding, body=body))
    outside = codec.decode_frame(codec.in_one_piece(frame))
    assert (encoding, outside.codec, outside.body) == (PICKLE, MSGPACK, codec.encode(request_))


def test_what_would_not_change_is_not_pickled():
    utc = BERLIN.astimezone(datetime.UTC)
    assert codec.dump(Charge(Order(1), pair=(1, Point(utc)), item=Item()))[0] == MSGPACK


def test_a_field_is_still_converted_to_its_type():
    assert arrives(Charge({"cents": 5})) == Charge(Order(5))


def test_a_server_still_refuses_other_types():
    class Other(otp.Request[int], frozen=True):
        pass

    with pytest.raises(msgspec.ValidationError):
        codec.Decoder(Other)(*codec.dump(Charge(Discounted(1))))


def test_a_reply_arrives_as_it_was_if_the_caller_has_declared_its_type():
    reply = codec.dump_reply(Charge, Discounted(1000, 300))
    assert codec.load_reply(Charge(), *reply) == Discounted(1000, 300)
    assert codec.load_reply(otp.Request(), *reply) == {"cents": 1000, "off": 300}


def test_most_types_need_no_check():
    assert msgpack_check.type_check(dict[str, list[int | None]]) is None
    assert msgpack_check.zone_check(dict[str, list[Order]]) is None


class Note(otp.Request[dict[str, Any]], frozen=True):
    value: Any = None
    rows: list | None = None
    seen: set | None = None
    other: object = None


PRICE = decimal.Decimal("1.50")
CHANGING = [PRICE, (1, 2), {1}, BERLIN, uuid.UUID(int=1), Colour.RED, Order(1), bytearray(1)]


@pytest.mark.parametrize("value", CHANGING, ids=lambda value: type(value).__name__)
def test_a_value_under_any_keeps_its_type_or_is_refused(value):
    for request in (Note(value), Note({"a": [value]}), Note(rows=[value]), Note(other=value)):
        assert repr(codec.Decoder(Note)(*codec.dump(request))) == repr(request)
        encoding, body = codec.dump(request)
        assert codec.without_pickle(Envelope(CALL, "", "", codec=encoding, body=body)) is None
        with raises(otp.Undecodable, "annotate its field", processed=False):
            codec.dump(request, "a", "till@b")
    reply = codec.load_reply(Note(), *codec.dump_reply(Note, {"a": value}))
    assert repr(reply) == repr({"a": value})


def test_what_keeps_its_type_under_any_reaches_other_nodes():
    value = [None, 1.5, b"", {(1, "a"): [True]}, BERLIN.astimezone(datetime.UTC)]
    request = Note(value, seen={(1, 2)})
    encoding, body = codec.dump(request, "a", "till@b")
    assert (encoding, repr(codec.Decoder(Note)(encoding, body))) == (MSGPACK, repr(request))


def test_a_receiver_with_another_class_of_that_name_refuses_what_would_change():
    twin = msgspec.defstruct("Note", [("value", Any)], bases=(otp.Request,), frozen=True)
    with pytest.raises(msgspec.ValidationError, match="annotate that field"):
        codec.Decoder(twin)(*codec.dump(Note(PRICE)))


def test_a_refused_pickle_says_whether_the_handler_has_run():
    refusal = Envelope(ERROR, "", "", body=codec.encode(Failure("undecodable", codec.NO_PICKLE)))
    with raises(otp.Undecodable, "annotate its field", processed=False):
        codec.load_answer(Note(PRICE), "till", refusal)
    with raises(otp.Undecodable, "its reply is pickled", processed=True):
        codec.load_answer(Note(1), "till", refusal)


def test_a_replaced_state_never_changes_its_type():
    with pytest.raises(TypeError, match="another type"):
        codec.dump(otp.sys.ReplaceState({"price": PRICE}))


@pytest.mark.long
def test_a_reply_that_could_never_be_decoded_is_refused_before_the_call():
    class Either(otp.Request[list[Order | Refund]], frozen=True):
        pass

    class Pickled(otp.Request[complex | range], frozen=True):
        pass

    with raises(otp.Undecodable, "reply type", what="call Either", to="shop", processed=False):
        codec.check_reply_type(Either(), "shop")
    codec.check_reply_type(Pickled(), "shop")


@pytest.mark.parametrize(
    ("value", "annotation", "survives"),
    [
        ([1, "a", None], Any, True),
        ((1, 2), Any, False),
        ((1, 2), tuple[int, int], True),
        (1, float, True),
        (True, int, False),
        ("5", int, False),
        ({1.0}, set[float], True),
        (Order(1), Order, True),
        (Discounted(1), Order, False),
        ({"cents": 1}, Order, False),
        (BERLIN, datetime.datetime, False),
        (BERLIN.replace(tzinfo=None), datetime.datetime, True),
        (uuid.UUID(int=1), uuid.UUID, True),
        (Colour.RED, Colour, True),
        (Colour.RED, str, False),
        (float("nan"), float, True),
        (2**70, int, False),
        (object(), Any, False),
    ],
    ids=lambda value: getattr(value, "__name__", type(value).__name__),
)
def test_whether_a_value_survives_msgspec_alone(value, annotation, survives):
    assert (dump_native(value, annotation) is not None) is survives
