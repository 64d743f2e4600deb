"""An exception arrives in another process as it was raised."""

from __future__ import annotations

import dataclasses
import json
import pickle
import threading
from decimal import Decimal
from typing import Annotated

import pytest

import otp
from otp.core import codec, raised
from otp.core.errors import NotRestarted
from otp.core.imports import late_imports
from otp.core.protocol.frames import Failure

CREATED: list[str] = []


class NoEntry(LookupError):
    def __init__(self, key):
        CREATED.append(key)
        super().__init__(f"no entry {key}")
        self.key = key


@dataclasses.dataclass(frozen=True)
class Frozen(Exception):
    code: int


class Slotted(Exception):
    __slots__ = ("code",)


class Locked(ValueError):
    def __init__(self):
        super().__init__("locked")
        self.lock, self.owner = threading.Lock(), "ann"


class NeedsItsField(ValueError):
    def __init__(self):
        self.inner = NoEntry("x")

    def __str__(self):
        return f"because of {self.inner.key}"


def slotted():
    error = Slotted("text")
    error.code = 7
    return error


def caught(work):
    try:
        work()
    except Exception as error:
        return error
    raise AssertionError("it did not raise")


def sent(error, *, trusted):
    data = codec.encode(codec.to_failure(error, pickles=True))
    failure = codec.decode_failure(data)
    return codec.to_exception(failure, what="call", to="shop", trusted=trusted)


EXAMPLES = {
    "own __init__": (lambda: NoEntry("a"), ["key"]),
    "OSError": (lambda: caught(lambda: open("/nowhere/a")), ["filename", "errno"]),  # noqa: SIM115
    "JSON": (lambda: caught(lambda: json.loads("[1,")), ["pos", "msg", "doc"]),
    "Unicode": (lambda: caught(b"\xff".decode), ["start", "object"]),
    "KeyError": (lambda: caught(lambda: {}["a"]), ["args"]),
    "a tuple as key": (lambda: KeyError((1, 2)), ["args"]),
    "tuples among lists": (lambda: NoEntry([(), {"a": ([1], (2,))}, []]), ["key"]),
    "frozen": (lambda: Frozen(3), ["code"]),
    "slots": (slotted, ["code"]),
    "a field that cannot travel": (Locked, ["owner"]),
    "two bases": (lambda: NotRestarted(what="call", to="a", seconds=2), ["seconds"]),
    "of otp": (lambda: otp.CallTimeout(what="call", to="a", seconds=2), ["seconds"]),
}


@pytest.mark.parametrize("trusted", [True, False])
@pytest.mark.parametrize("name", EXAMPLES)
def test_type_text_and_fields_arrive(name, trusted):
    create, fields = EXAMPLES[name]
    error = create()
    back = sent(error, trusted=trusted)
    assert (type(back), str(back)) == (type(error), str(error))
    assert [getattr(back, one) for one in fields] == [getattr(error, one) for one in fields]


@pytest.mark.parametrize("trusted", [True, False])
def test_the_cause_and_the_members_arrive_and_the_traceback_is_a_note(trusted):
    def fail():
        raise ExceptionGroup("both", [NoEntry("a"), KeyError("b")]) from NoEntry("c")

    back = sent(caught(fail), trusted=trusted)
    assert [str(member) for member in back.exceptions] == ["no entry a", "'b'"]
    assert (back.message, back.__cause__.key) == ("both", "c")
    assert back.__notes__[-1].startswith("\nIn shop:\n") and "in fail" in back.__notes__[-1]


def test_causes_in_a_circle_end():
    first, second = ValueError("a"), ValueError("b")
    first.__cause__, second.__cause__ = second, first
    back = sent(first, trusted=True)
    assert (str(back.__cause__), back.__cause__.__cause__) == ("b", None)


def test_without_trust_no_code_runs(monkeypatch):
    failure = codec.to_failure(NoEntry("a"), pickles=True)
    CREATED.clear()
    monkeypatch.setattr(pickle, "loads", lambda *_: pytest.fail("unpickled"))
    assert codec.to_exception(failure, what="call", to="shop").key == "a"
    assert not CREATED


def test_a_class_that_is_not_loaded_becomes_its_base_and_an_otp_error():
    packed = raised.pack(NoEntry("a"), pickles=False)
    packed.classes[0] = ("this", "NoEntry")  # a module that exists, and is not imported
    back = raised.unpack(packed, trusted=False, where="")
    for error in (back, pickle.loads(pickle.dumps(back))):
        assert isinstance(error, LookupError) and isinstance(error, otp.OtpError)
        assert (str(error), error.key) == ("NoEntry: no entry a", "a")


def test_a_text_that_needs_an_object_still_arrives():
    assert sent(NeedsItsField(), trusted=True).inner.key == "x"
    back = sent(NeedsItsField(), trusted=False)
    assert isinstance(back, NeedsItsField) and str(back).endswith("because of x")


def invalid(value, **config):
    pydantic = pytest.importorskip("pydantic")
    core = pytest.importorskip("pydantic_core")

    def check(number):
        if number == 1:
            raise ValueError("too {few}")
        raise core.PydanticCustomError("taken", "{number} is taken", {"number": number})

    item = Annotated[int, pydantic.Field(gt=0), pydantic.AfterValidator(check)]
    return caught(lambda: pydantic.TypeAdapter(list[item], config=config).validate_python(value))


@pytest.mark.parametrize("trusted", [True, False])
def test_an_error_of_pydantic_keeps_its_class_and_details(trusted):
    error = invalid(["many", 0, 1, 2])
    back = sent(error, trusted=trusted)
    assert (type(back), str(back), back.json()) == (type(error), str(error), error.json())
    assert back.args == error.args


def test_an_input_that_pydantic_hides_is_not_described():
    error = invalid(["secret"], hide_input_in_errors=True)
    assert b"secret" not in codec.encode(codec.to_failure(error))
    assert str(sent(error, trusted=False)) == str(error)


def test_an_input_that_is_not_plain_becomes_text():
    assert sent(invalid([{1}]), trusted=False).errors()[0]["input"] == "{1}"


def test_a_message_of_pydantic_is_not_expanded_again():
    packed = raised.pack(invalid([2]), pickles=False)
    packed.validation.errors[0]["msg"] = "{number}"
    assert raised.unpack(packed, trusted=False, where="").errors()[0]["msg"] == "{number}"


@pytest.mark.parametrize("details", [None, raised.Validation("int", [{"loc": 1}], False)])
def test_without_usable_details_an_error_of_pydantic_is_a_value_error(details):
    packed = raised.pack(invalid(["many"]), pickles=False)
    packed.validation = details
    back = raised.unpack(packed, trusted=False, where="")
    assert isinstance(back, ValueError) and "valid integer" in str(back)


def test_a_failure_that_an_early_version_has_saved_is_read():
    saved = Failure(
        "refused", "KeyError: 'a'", raised=codec.encode(["builtins", "KeyError", ["a"]])
    )
    assert repr(codec.to_exception(saved, what="call", to="shop")) == "KeyError('a')"


@pytest.mark.parametrize("name", ["SystemExit", "print", "nothing.at.all"])
def test_another_node_can_name_only_exceptions(name):
    packed = raised.Raised([("builtins", name)], "text", [])
    assert type(raised.unpack(packed, trusted=False, where="")) is otp.OtpError


@pytest.mark.parametrize("side", ["sender", "receiver"])
def test_a_failed_import_of_the_encodings_is_reported_once(monkeypatch, capsys, side):
    def refuse():
        raise ImportError(f"otp has changed under the {side}")

    error = ValueError("too dear")
    error.shop, error.price = "corner", Decimal("1.50")
    if side == "sender":
        monkeypatch.setattr(late_imports, "tagged_loader", refuse)
    packed = raised.pack(error, pickles=False)
    monkeypatch.setattr(late_imports, "tagged_loader", refuse)

    arrived = raised.unpack(packed, trusted=False, where="In shop")
    raised.pack(error, pickles=False)

    assert (type(arrived), arrived.shop) == (ValueError, "corner")
    assert capsys.readouterr().err.count(f"ImportError: otp has changed under the {side}") == 1
