"""Values keep their meaning and their bytes."""

import dataclasses
import subprocess
import sys
from collections import Counter, deque
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pytest
from numpy.typing import NDArray

from otp.durable.backup.lines import packed, readable
from otp.durable.classes.state import Loaded
from otp.durable.runner import digest
from otp.values.decode import converted
from otp.values.printable import described, without_marks
from otp.values.round_trip import dump
from tests.otp.values.samples import (
    BERLIN,
    BONN,
    FILE,
    OFFSET,
    SAMPLES,
    TWICE,
    Address,
    Cat,
    Customer,
    Money,
    Planned,
    Slot,
    saved,
    with_field,
)

NOON = datetime(2027, 1, 1, 12, tzinfo=UTC)
GOLDEN = {
    "offset": b"\xb92027-05-01T20:00:00+02:00",
    "named_offset": b"\xd9\x242027-05-01T20:00:00+02:00[name=CEST]",
    "zone": b"\xd9\x302027-10-31T02:30:00+01:00[Europe/Berlin][fold=1]",
    "time": b"\xb709:00:00[Europe/Berlin]",
    "path": b"\xa3a/b",
    "ip": b"\x81\xa9127.0.0.1\xa7::1/128",
    "deque": b"\x91\x92\x01\x02",
    "bounded": b"\x82\xaaotp.maxlen\x03\xa5items\x91\xa3a/b",
    "counter": b"\x82\xa1a\x02\xa1b\x01",
    "groups": b"\x81\xa1a\x91\xa1s",
    "page": b"\x81\xa5items\x91\x83\xa4city\xa4Bonn\xa5floor\x00\xa9otp.unset\x91\xa5floor",
    "array": (
        b"\x84\xa9otp.dtype\xa3<i2\xa5shape\x92\x02\x02\xa5order\xa1F"
        b"\xa4data\xc4\x08\x01\x00\x03\x00\x02\x00\x04\x00"
    ),
    "scalar": b"\xcb\x3f\xe0\x00\x00\x00\x00\x00\x00",
    "added": b"\x81\xa1a\x05",
}
"""Users have these bytes on their disks. Add entries, but never change one."""


def read(data, annotation):
    return converted(msgspec.msgpack.decode(data), annotation)


@pytest.mark.parametrize("name", SAMPLES)
def test_a_value_is_saved_exported_and_read_back(name):
    annotation, value = SAMPLES[name]
    cls = with_field(annotation | None)
    assert [*cls._otp_durable_problems(), *cls._otp_durable_warnings()] == []
    loaded = Loaded(cls, packed(readable(saved(cls, value))))
    assert repr(loaded.object.value) == repr(value)
    assert loaded.changed_state() is None
    assert digest("put", {"x": loaded.object.value}) == digest("put", {"x": value})


def test_the_saved_forms_never_change():
    for name, data in GOLDEN.items():
        annotation, value = SAMPLES[name]
        assert dump(value, annotation) == data
        assert repr(read(data, annotation)) == repr(value)


def test_what_msgspec_handles_keeps_its_bytes():
    for annotation, value in [
        (list[datetime], [NOON, NOON.replace(tzinfo=None)]),
        (datetime, NOON.replace(tzinfo=timezone(timedelta(0), "GMT"))),
        (datetime, Cat(born="2027-01-01T12:00Z").born),
        (time, time(9, tzinfo=timezone(timedelta(hours=1), "CET"))),
        (tuple[Any, datetime], (NOON.replace(fold=1), NOON)),
        (Any, {"otp.unset": ["a"], "at": "09:00:00[Europe/Berlin]"}),
        (tuple[Slot[Decimal], Planned, Path | None], (Slot(Decimal(1)), Planned(NOON), None)),
    ]:
        assert (data := dump(value, annotation)) == msgspec.msgpack.encode(value)
        assert read(data, annotation) == value


def test_a_partial_update_stays_partial():
    patch = Customer(homes=[BONN], site=None, seen="2027-05-01T20:00+02:00")
    got = read(dump(patch, Customer), Customer)
    expected = {"homes": [{"city": "Bonn"}], "site": None, "seen": OFFSET}
    assert got.model_dump(exclude_unset=True) == expected
    assert (got.id, got.seen.hour) == (patch.id, 20)


def test_a_model_outlives_a_change_of_its_defaults_and_fields():
    plain = {"city": "Bonn", "floor": 3, "gone": 1, "otp.unset": ["floor", "gone"]}
    assert converted(plain, Address).floor == 3


def test_a_change_in_place_is_saved():
    for annotation, first, change in [
        (deque[int], deque([1], 1), lambda v: v.append(2)),
        (Counter[str], Counter(), lambda v: v.update("a")),
        (np.ndarray, np.zeros(2), lambda v: v.fill(1)),
        (Customer, Customer(), lambda v: v.homes.append(BONN)),
        (Address, BONN, lambda v: setattr(v, "floor", 0)),
        (Money, Money(1), lambda v: setattr(v, "cents", 2)),
        (list[Planned], [Planned(NOON)], lambda v: setattr(v[0], "at", NOON.astimezone(BERLIN))),
        (*SAMPLES["ordered"], lambda v: v.popitem()),
    ]:
        cls = with_field(annotation | None)
        loaded = Loaded(cls, saved(cls, first))
        change(loaded.object.value)
        assert repr(Loaded(cls, loaded.changed_state()).object.value) == repr(loaded.object.value)


def test_a_change_in_place_that_would_be_lost_is_refused():
    for annotation, first, change in [
        (Customer, Customer(), lambda v: setattr(v, "_visits", 1)),
        (list[Path], [FILE], lambda v: v.append(str(v.pop()))),
    ]:
        cls = with_field(annotation | None)
        loaded = Loaded(cls, saved(cls, first))
        change(loaded.object.value)
        with pytest.raises(TypeError, match="would not be read back"):
            loaded.changed_state()


def test_a_digest_ignores_what_a_model_fills_in_but_nothing_else():
    changed = Customer()
    changed.homes.append(BONN)
    frame = dataclasses.make_dataclass("Frame", [("pixels", np.ndarray, 0)])
    values = [
        Customer(),
        Customer(site=None),
        changed,
        frame(np.zeros(1)),
        Slot(np.eye(2)),
    ]
    digests = [digest("put", {"x": value}) for value in values]
    assert len(set(digests)) == len(values)
    assert digest("put", {"x": Customer()}) == digests[0]


def test_typed_input_is_converted():
    for text in ("2027-10-31T02:30+01:00[Europe/Berlin]", "2027-10-31T01:30Z[Europe/Berlin]"):
        assert repr(converted(text, datetime)) == repr(TWICE)
    assert converted([[1, 2]], NDArray[np.float32]).dtype == np.float32
    for name in ("fullName", "full_name"):
        assert converted({name: "Ann"}, Customer).full_name == "Ann"


def test_bad_input_gets_a_validation_error():
    array = {"otp.dtype": "<i8", "shape": [1], "order": "C", "data": bytes(8)}
    for plain, annotation, text in [
        (array | {"otp.dtype": "|O"}, np.ndarray, "dtype"),
        (array | {"shape": [10**12]}, np.ndarray, "reshape"),
        ([None], np.ndarray, "expected numbers"),
        ([1.5], NDArray[np.int8], "int8"),
        (["1"], NDArray[np.float32], "float32"),
        ([1], np.int8, "int8"),
        ("2027-01-01T00:00[Mars/Olympus]", datetime, "Mars/Olympus"),
        ("2027-01-01T00:00[../UTC]", datetime, "RFC3339"),
        (["a"], deque[int], "Expected `int`"),
        ({"otp.maxlen": -1, "items": []}, deque[int], "maxlen"),
        ({"a": "b"}, Counter[str], "Expected `int"),
        (5, Path, "Path"),
        ({"homes": [{}]}, Customer, r"required - at `\$.homes\[0\].city`"),
        ({"city": "a", "otp.unset": 5}, Address, "Expected `array`"),
    ]:
        with pytest.raises(msgspec.ValidationError, match=text):
            converted(plain, annotation)


def test_a_local_result_is_printable_without_its_classes():
    def printed(value):
        return without_marks(msgspec.msgpack.decode(described(value)))

    cube = np.arange(24).reshape(2, 3, 4)
    for array in (cube, cube.T, cube.astype(">f2"), cube > 3, cube.astype(str), np.array(1)):
        assert printed(array) == array.tolist()
    assert printed([TWICE, FILE, range(2)]) == [TWICE.isoformat(), "a/b", "range(0, 2)"]
    assert "hidden" not in printed(Customer(hidden="x"))
    assert printed(np.zeros(1 << 18)).startswith("array(")


@pytest.mark.long
def test_pydantic_and_numpy_are_not_imported():
    program = """if True:
        import collections, pathlib, sys, otp.cli.call, otp.durable.shard
        from otp.values.round_trip import dump
        dump(collections.deque([pathlib.Path()]), collections.deque[pathlib.Path])
        assert not {"numpy", "pydantic", "pydantic_core"} & sys.modules.keys()
    """
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
