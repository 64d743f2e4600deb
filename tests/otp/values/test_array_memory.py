"""Arrays take no more memory than they need."""

import pickle

import msgspec
import numpy as np
import pytest

import otp
from otp.core import pickled, pickling
from otp.durable.classes.state import read_object
from otp.values.decode import converted
from tests.otp.values.samples import saved, with_field

TABLE = np.arange(60_000).reshape(200, 300)


def mapped(path):
    np.save(path / "table.npy", TABLE)
    return np.load(path / "table.npy", mmap_mode="r")


@pytest.mark.parametrize("beside", [None, lambda: None], ids=["by name", "by value"])
@pytest.mark.parametrize(
    "make",
    [
        mapped,
        lambda _: TABLE[::-1, :-1],
        lambda _: TABLE.astype("M8[s]"),
        lambda _: TABLE.astype("m8[s]").T,
        lambda _: TABLE.astype([("at", "M8[s]"), ("count", "i4")]),
        lambda _: TABLE.astype([("count", "i8")]).view(np.recarray),
    ],
)
def test_a_shared_array_is_not_copied(make, beside, tmp_path):
    array = make(tmp_path)
    buffers = []
    data = pickle.dumps(otp.share([array, array, beside]), 5, buffer_callback=buffers.append)
    got, again, _ = pickle.loads(data, buffers=buffers)
    assert np.shares_memory(got, np.frombuffer(buffers[0], np.uint8))
    assert (type(got), got.dtype, got.flags.fnc) == (type(array), array.dtype, array.flags.fnc)
    assert got is again and got.flags.writeable and np.array_equal(got, array)


def test_other_shared_arrays_arrive_whole():
    arrays = [
        np.ma.array([1, 2], mask=[0, 1]),
        np.array([{}, 1, 2])[::2],
        np.array(5, "M8[s]"),
        np.array([], "M8[s]"),
    ]
    assert repr(pickle.loads(pickle.dumps(otp.share(arrays)))) == repr(arrays)


def test_a_small_array_does_not_keep_its_message():
    parts = pickling.in_parts([np.ones(5_000_000, "u1"), np.ones(20_000_000, "u1")])
    message = pickled.from_file(pickled.to_file(*parts, pickle.STOP))
    whole = np.frombuffer(message.data.obj, np.uint8)
    assert [np.shares_memory(array, whole) for array in message.load()] == [False, True]


def test_a_short_list_cannot_become_a_huge_array():
    assert converted(["a" * 20_000, ""], np.ndarray).shape == (2,)
    with pytest.raises(msgspec.ValidationError, match="pads each string"):
        converted([["a" * 20_000], *[[1]] * 1_000], np.ndarray)


def test_padding_of_bytes_counts_one_byte_each(monkeypatch):
    monkeypatch.setattr("otp.values.arrays.PADDING_BYTES_MAX", 3)
    assert converted([b"abc", b""], np.ndarray).nbytes == 6


def test_a_saved_list_becomes_an_array_whatever_its_padding(monkeypatch):
    monkeypatch.setattr("otp.values.arrays.PADDING_BYTES_MAX", 3)
    state = saved(with_field(list[str]), ["abc", ""])
    assert read_object(with_field(np.ndarray), state).value.tolist() == ["abc", ""]
