"""Bodies of frames: what a reply and a handler accept, and how errors travel."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Generic, Literal, TypeVar

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core import codec, errors
from otp.core.codec import (
    Decoder,
    decoders,
    dump,
    dump_reply,
    handler_types,
    load_reply,
    reply_type,
)
from otp.core.messages import (
    KILLED,
    NOCONNECTION,
    NORMAL,
    Down,
    Exit,
    Message,
    Request,
    Via,
    parse_via,
    wire_address,
)
from otp.core.protocol.frames import CALL, CAST, ERROR, INFO, MSGPACK, PICKLE, TRUSTED, Failure
from otp.worker.call import RunCall
from otp.worker.gen_server import From, GenServer
from tests.support.errors import raises

T = TypeVar("T")


class Point(msgspec.Struct, frozen=True):
    x: int


class Add(Request[int], frozen=True):
    n: int


class AddMore(Add, frozen=True, tag="AddMore"):
    pass


class Get(Request[list[Point]], frozen=True):
    pass


class Clear(Request[None], frozen=True):
    pass


class GetObject(Request[object], frozen=True):
    pass


class Put(Request[None], frozen=True):
    value: Any


class Untyped(Request, frozen=True):  # type: ignore[type-arg]
    pass


class Wrapped(Request[T], Generic[T], frozen=True):
    pass


class Poke(Message, frozen=True):
    n: int = 0


class Prod(Message, frozen=True, tag="Poke"):
    """Says that it is a Poke."""


# ---------------------------------------------------------------- replies


@pytest.mark.parametrize(
    ("request_type", "expected"),
    [
        (Add, int),
        (AddMore, int),
        (Get, list[Point]),
        (Untyped, Any),
        (GetObject, Any),
        (Wrapped, Any),
        (Poke, Any),
        (int, Any),
    ],
)
def test_a_request_declares_the_type_of_its_reply(request_type: type, expected: Any) -> None:
    assert reply_type(request_type) == expected


@pytest.mark.parametrize(
    ("request_", "reply", "kind"),
    [
        (Add(1), 3, MSGPACK),
        (Get(), [Point(1), Point(2)], MSGPACK),
        (Clear(), None, MSGPACK),
        (Untyped(), "text", MSGPACK),
        (Untyped(), -(2**70), PICKLE),
        (Untyped(), {"a": Point(1)}, PICKLE),
        (Untyped(), (1, 2), PICKLE),
        (Untyped(), Down(1, "x", KILLED), PICKLE),
        ("any value", Add(1), PICKLE),
        ("any value", {1, 2}, PICKLE),
        (Get(), range(3), PICKLE),
        (Add(1), 2**70, PICKLE),
    ],
)
def test_a_reply_is_decoded_to_the_same_value(request_: Any, reply: Any, kind: int) -> None:
    codec_, body = dump_reply(type(request_), reply)
    assert codec_ == kind
    assert load_reply(request_, codec_, body) == reply


def test_a_reply_of_another_type_is_an_error() -> None:
    for codec_, body in ((MSGPACK, codec.encode("three")), (MSGPACK, b""), (PICKLE, b"\x80")):
        with pytest.raises(
            errors.OtpError, match="call Add: the reply is not of the declared type"
        ):
            load_reply(Add(1), codec_, body)


# ---------------------------------------------------------------- messages


@given(st.one_of(st.none(), st.booleans(), st.integers(-(2**63), 2**64 - 1), st.text()))
def test_plain_values_and_declared_messages_are_not_pickled(value: Any) -> None:
    kind, body = dump(value)
    assert kind == MSGPACK and Decoder(Any)(kind, body) == value
    assert dump(Add(1)) == (MSGPACK, codec.encode(Add(1)))


def test_a_message_that_msgpack_cannot_encode_is_pickled() -> None:
    """Such as one with an array."""
    encoding, body = dump(Put(1 + 2j))
    assert (encoding, Decoder(Put)(encoding, body)) == (PICKLE, Put(1 + 2j))
    assert dump(Put([1, 2]))[0] == MSGPACK  # so that it reaches other nodes


def test_other_values_are_pickled() -> None:
    for value in (Point(1), {"a": 1}, [1], (1,), 2**70):
        kind, body = dump(value)
        assert kind == PICKLE and Decoder(Any)(kind, body) == value


def test_a_reply_of_the_node_that_is_too_long_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(codec, "BODY_BYTES_MAX", 100)
    kind, body = codec.encode_answer([1] * 101)
    error = codec.to_exception(codec.decode_failure(body), what="call Get", to="a")
    assert kind == ERROR
    assert type(error) is ValueError and "node process is 100; send it in parts" in str(error)


# ---------------------------------------------------------------- handlers


class Server(GenServer):
    def handle_call(self, request: Add | Get, sender: From[Any]) -> Any: ...

    def handle_cast(self, message: Poke) -> None: ...


class Bare(GenServer):
    def handle_call(self, request, sender):  # type: ignore[no-untyped-def]
        """It has no annotations."""


class Lost(GenServer):
    def handle_cast(self, message: Nowhere) -> None: ...  # type: ignore[name-defined]  # noqa: F821


def test_a_handler_accepts_the_types_of_its_annotation() -> None:
    types = handler_types(Server)
    assert types == {"handle_call": Add | Get, "handle_cast": Poke, "handle_info": Any}
    assert set(handler_types(GenServer).values()) == {Any}, "what is not overridden"
    with pytest.raises(TypeError, match=r"Bare.handle_call: annotate 'request' with the acc"):
        handler_types(Bare)
    with pytest.raises(TypeError, match=r"Lost.handle_cast: the annotation cannot be resolved"):
        handler_types(Lost)


def test_messages_that_need_trust_are_marked_and_accepted_only_with_the_mark() -> None:
    """The mailroom looks only at the mark, which another user may leave out."""
    request = RunCall(b"function", b"arguments")
    encoding, body = dump(request)
    for annotation in (RunCall, RunCall | Add):
        assert encoding == TRUSTED and Decoder(annotation)(encoding, body) == request
        with pytest.raises(msgspec.ValidationError):
            Decoder(annotation)(MSGPACK, body)
    assert Decoder(RunCall | Add)(*dump(Add(1))) == Add(1)
    for annotation in (Any, Add):
        with pytest.raises(msgspec.ValidationError):
            Decoder(annotation)(encoding, body)
    reply = dump_reply(RunCall, b"result")
    assert (reply[0], load_reply(request, *reply)) == (TRUSTED, b"result")
    with raises(errors.OtpError, codec.NO_PICKLE):
        load_reply(request, MSGPACK, reply[1])


def test_each_kind_of_message_has_the_types_of_its_handler() -> None:
    decode = decoders(handler_types(Server))
    assert decode[CALL](*dump(Add(2))) == Add(2)
    assert decode[CAST](*dump(Poke(3))) == Poke(3)
    assert decode[INFO](*dump(Down(1, "x", KILLED))) == Down(1, "x", KILLED)
    assert decode[INFO](*dump(Exit("x", NORMAL))) == Exit("x", NORMAL)
    for kind, value in ((CALL, Poke(1)), (CALL, 7), (CAST, Add(1))):
        with pytest.raises(msgspec.ValidationError):
            decode[kind](*dump(value))


def test_a_handler_of_one_plain_type_or_of_generic_ones() -> None:
    assert Decoder(int)(*dump(7)) == 7
    assert Decoder(int | None)(*dump(None)) is None
    assert Decoder(Wrapped[int] | Add)(*dump(Add(1))) == Add(1)
    assert Decoder(Down | Exit | Poke, Down, Exit)(*dump(Poke())) == Poke()


class Cat:
    """Can be used like a Poke."""


def test_a_class_and_built_in_values_are_no_messages_by_mistake() -> None:
    for value in (Add, {"n": 1}, (1,), [Add(1)], 10**30):
        with pytest.raises(msgspec.ValidationError):
            Decoder(Add | Poke)(*dump(value))
        assert Decoder(Any)(*dump(value)) == value
    assert isinstance(Decoder(Add)(*dump(Cat())), Cat)
    for annotation, value in (
        (dict[str, int] | Add, {"n": 1}),
        (Mapping, {"n": 1}),
        (float, 10**30),
        (type[Add], Add),
        (Literal["a"] | tuple, (1,)),
    ):
        assert Decoder(annotation)(*dump(value)) == value


class Forgetful(GenServer):
    def handle_call(self, request: Add) -> int:  # type: ignore[override]
        return 1


def test_a_handler_without_its_sender_does_not_start() -> None:
    with pytest.raises(TypeError, match=r"Forgetful.handle_call needs .*, sender"):
        codec.handler_types(Forgetful)


def test_two_types_with_one_tag_are_an_error() -> None:
    types = {"handle_call": Any, "handle_cast": Poke | Prod, "handle_info": Any}
    with pytest.raises(TypeError, match="needs its own tag"):
        decoders(types)


# ---------------------------------------------------------------- addresses


@given(st.text(alphabet="ab/@<>.", max_size=8), st.text(max_size=12))
def test_a_key_may_be_any_text(group: str, key: str) -> None:
    assert parse_via(wire_address(Via(group, key))) == Via(group, key)


@pytest.mark.parametrize("address", ["counter", "counter@a", "<c.1@a>", "", "via"])
def test_an_address_that_is_no_key(address: str) -> None:
    assert wire_address(address) == address and parse_via(address) is None


def test_a_key_without_a_group_is_still_a_key() -> None:
    assert parse_via("via:group") == Via("group", "")
    assert parse_via("via:") == Via("", "")


# ---------------------------------------------------------------- errors


class NoFunds(Exception):
    """Refused with two arguments, as an application may."""

    def __init__(self, account: str, missing: int) -> None:
        self.account, self.missing = account, missing
        super().__init__(account, missing)


def test_a_servers_exception_is_raised_again_in_the_caller() -> None:
    failure = codec.to_failure(NoFunds("alice", 3))
    assert failure.text.startswith("NoFunds: ")
    again = codec.to_exception(failure, what="call Pay", to="bank")
    assert isinstance(again, NoFunds) and (again.account, again.missing) == ("alice", 3)
    key = codec.to_exception(codec.to_failure(KeyError("x")), what="call Pay", to="bank")
    assert isinstance(key, KeyError) and key.args == ("x",)


def test_arguments_that_cannot_be_encoded_become_text() -> None:
    again = codec.to_exception(codec.to_failure(KeyError(object)), what="call Pay", to="bank")
    assert isinstance(again, KeyError) and "object" in again.args[0]


def test_an_unknown_exception_becomes_an_error_with_its_text() -> None:
    class Local(Exception):
        pass

    again = codec.to_exception(codec.to_failure(Local("no")), what="call Pay", to="bank")
    assert type(again) is errors.OtpError and str(again) == "Local: no"


@pytest.mark.parametrize(
    "name",
    [("os", "system", ["true"]), ("otp.core.codec", "Decoder", [int]), ("builtins", "int", [])],
)
def test_only_exception_classes_are_created(name: tuple[str, str, Any]) -> None:
    raised = codec.encode([name[0], name[1], [str(argument) for argument in name[2]]])
    again = codec.to_exception(Failure("refused", "text", raised=raised), what="call A", to="b")
    assert type(again) is errors.OtpError and str(again) == "text"


def test_an_exception_that_cannot_be_decoded_becomes_an_error_with_its_text() -> None:
    for garbage in (b"", b"\xc1", codec.encode(7), codec.encode(["a", 1, 2])):
        again = codec.to_exception(
            Failure("refused", "E: x", raised=garbage), what="call A", to="b"
        )
        assert type(again) is errors.OtpError and str(again).startswith("E: x")


@pytest.mark.parametrize(
    ("failure", "cls", "text"),
    [
        (Failure("noproc", ""), errors.NoProcess, "no such process; the request was not processed"),
        (Failure("serverdown", "", KILLED), errors.ServerDown, "before it replied (killed)"),
        (Failure("nodedown", "b"), errors.NodeDown, "node b is not connected"),
        (Failure("nodedown", "b", NOCONNECTION), errors.NodeDown, "node b lost before the reply"),
        (Failure("overloaded", "9 wait"), errors.Overloaded, "queue full (9 wait)"),
        (Failure("disconnected", ""), errors.Disconnected, "connection lost before the reply"),
        (Failure("undecodable", "odd"), errors.Undecodable, "odd; the message was not processed"),
        (Failure("supervisor", "running"), errors.SupervisorError, "terminate it first"),
        (Failure("supervisor", "bad_spec: no id"), errors.SupervisorError, "bad_spec: no id"),
    ],
)
def test_every_failure_becomes_an_exception_with_operation_and_receiver(
    failure: Failure, cls: type[Exception], text: str
) -> None:
    error = codec.to_exception(failure, what="call Add", to="bank")
    assert type(error) is cls and text in str(error)
    assert "call Add" in str(error) and "bank" in str(error)


def test_a_call_without_a_reply_in_time() -> None:
    error = codec.timed_out(Add(1), Via("elections", "7"), 5.0)
    assert str(error).startswith("call Add to via:elections:7: no reply within 5 s")
