"""An error names the part that cannot be saved, and a remedy that works."""

import dataclasses
import functools
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta, tzinfo
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NoReturn

import numpy as np
import pydantic
import pytest

import otp
from otp.values.errors import SerializationError
from otp.values.round_trip import dump
from tests.otp.values.samples import (
    BERLIN,
    BONN,
    FILE,
    TWICE,
    Address,
    Cat,
    Copied,
    Dog,
    Planned,
    Slot,
    Stamp,
    Tag,
    saved,
    with_field,
)


class Flat(Address):
    pass


class Island(tzinfo):
    def utcoffset(self, at):
        return timedelta(hours=1)


class Shout(pydantic.BaseModel):
    again: Annotated[str, pydantic.AfterValidator(lambda text: text + "!")] = ""
    once: Annotated[str, pydantic.AfterValidator(lambda text: text.rstrip("!") + "!")] = ""


@dataclasses.dataclass
class Cached:
    size: int = 0


ABROAD = TWICE.replace(tzinfo=Island())
OBJECTS = np.array([1], object)
TABLE = np.zeros(2, [("x", "i4")])
CACHED = Cached()
CACHED.content = 1
STAMP = Stamp(FILE, TWICE)
LOOP = []
LOOP.append(LOOP)

# Each row has an annotation and a value, the path and the advice, and then that advice applied.
REFUSED = [
    (list[Address], [BONN, Flat(city="")], "[1]", "exactly Flat", list[Flat], [Flat(city="")]),
    (dict[str, Any], {"a": TWICE}, "['a']", "exactly datetime", dict[str, datetime], {"a": TWICE}),
    (Slot, Slot(FILE), ".content", "exactly Path", Slot[Path], Slot(FILE)),
    (set[Path], {"a"}, "[...]", "convert it to", set[Path], {Path("a")}),
    (dict[str, int], Counter("a"), "", "exactly Counter", Counter[str], Counter("a")),
    (float, np.float64(1), "", "`.item()`", float, np.float64(1).item()),
    (Cat, Cat(born=ABROAD), ".born", ".astimezone", Cat, Cat(born=ABROAD.astimezone(BERLIN))),
    (np.ndarray, OBJECTS, "", ".astype", np.ndarray, OBJECTS.astype(int)),
    (np.ndarray, TABLE, "", "one array per field", np.ndarray, TABLE["x"]),
    (list[int], [2**70], "[0]", "Decimal", list[Decimal], [Decimal(2**70)]),
    (str, "\udc80", "", "use bytes", bytes, b"\x80"),
    (deque[int], deque([1, "2"]), "[1]", "correct the value", deque[int], deque([1, 2])),
    (Cat | Dog, Cat(), "", "`tag=True`", Copied | Planned, Planned(TWICE)),
    (Path | str, FILE, "", "only one of them", Path, FILE),
    (dict[Tag, int], {Tag(name=""): 1}, "", "NamedTuple", dict[Stamp, int], {STAMP: 1}),
    (defaultdict, defaultdict(int), "", "[str, int]", defaultdict[str, int], defaultdict(int)),
    (Shout, Shout(again="a"), ".again", "leave a valid value", Shout, Shout(once="a")),
    (Cached, CACHED, ".content", "public field", Slot[int], Slot(1)),
    (list, LOOP, "", "flat list", list, [0]),
]  # fmt: skip


def test_a_refusal_names_the_part_and_its_remedy_works():
    for annotation, value, path, advice, new_annotation, new_value in REFUSED:
        with pytest.raises(TypeError) as raised:
            saved(with_field(annotation), value)
        assert str(raised.value).startswith(f"Box.value{path} would not")
        assert advice in str(raised.value)
        assert saved(with_field(new_annotation), new_value)


def test_a_secret_is_saved_only_after_its_type_was_added():
    class Token(pydantic.SecretStr):
        pass

    class Login(pydantic.BaseModel):
        token: Token

    cls = with_field(Login | None)
    (warning,) = cls._otp_durable_warnings()
    assert warning.startswith("Box.value.token cannot be saved")
    with pytest.raises(TypeError, match=r"Box\.value\.token .* otp\.add_type") as raised:
        saved(cls, Login(token="sesame"))
    assert "sesame" not in str(raised.value)
    otp.add_type(Token, str, dump=str, load=Token)
    with pytest.raises(TypeError, match="`load` does not reverse `dump`"):
        saved(cls, Login(token="sesame"))
    otp.add_type(Token, str, dump=Token.get_secret_value, load=Token)
    assert b"sesame" in saved(cls, Login(token="sesame"))
    assert list(cls._otp_durable_warnings()) == []


def test_a_supported_type_cannot_get_another_form():
    for cls in (Decimal, Path, Address, Slot, "Money"):
        with pytest.raises(TypeError, match="add_type"):
            otp.add_type(cls, str, dump=str, load=str)


def test_huge_arrays_are_refused_before_they_are_copied():
    with pytest.raises(SerializationError, match="several calls"):
        dump(np.broadcast_to(0, 10**12), np.ndarray)


def test_an_annotation_that_can_never_be_saved_gets_a_warning():
    class Shop(otp.Durable):
        slots: deque[Slot[complex]] | None = None
        pets: deque[Cat | Dog] | None = None
        counts: dict[Tag, int] | None = None

        def sort(self, by: Callable[[int], int]) -> Path | str: ...

        def fine(self, a: Iterable[int], b: object, c: Literal[1], d, *e: Path) -> NoReturn: ...

        @functools.wraps(sort, assigned=())
        def decorated(self): ...

    assert list(Shop._otp_durable_problems()) == []
    assert [text.split(" cannot be saved")[0] for text in Shop._otp_durable_warnings()] == [
        "Shop.slots.content",
        "Shop.pets",
        "Shop.counts",
        "Shop.decorated: the result",
        "Shop.sort: the argument by",
        "Shop.sort: the result",
    ]
