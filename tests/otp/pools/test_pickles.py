"""What crosses a worker's socket: frames, calls and exceptions."""

import errno
import pickle
import random
import socket
import threading
from multiprocessing.pool import RemoteTraceback

import numpy
import pytest

from otp.pools import errors, pickles, wire


def test_frames_come_out_whole_however_the_stream_is_cut():
    draw = random.Random(1)
    sizes = [0, 1, wire.SMALL_BYTES_MAX, wire.SMALL_BYTES_MAX + 1, 200_000, 5, 0]
    frames = [(wire.VALUE, number, draw.randbytes(size)) for number, size in enumerate(sizes)]
    stream = b"".join(wire.HEAD.pack(kind, n, len(body)) + body for kind, n, body in frames)
    stream += wire.HEAD.pack(wire.VALUE, 0, 100) + b"cut off"

    found = []
    ours, theirs = socket.socketpair()
    with ours, theirs:
        reader = wire.Reader(ours)
        ours.setblocking(False)
        while stream:
            stream = stream[theirs.send(stream[: draw.choice([1, 7, 9000])]) :]
            with pytest.raises(BlockingIOError):
                while True:
                    found += reader.read()
        theirs.close()
        with pytest.raises(EOFError):
            reader.read()

    assert found == frames


def test_only_a_large_writable_array_travels_beside_the_pickle():
    large, small, fixed = numpy.ones(10_000), numpy.ones(3), numpy.ones(10_000)
    fixed.flags.writeable = False
    buffers = []

    data = pickles.dumps([large, small, fixed], buffers)

    assert [len(buffer) for buffer in buffers] == [large.nbytes]
    assert [one.sum() for one in pickle.loads(data, buffers=buffers)] == [10_000, 3, 10_000]


def test_the_generator_of_a_module_is_never_copied():
    assert pickle.loads(pickles.dumps(random.random)).__self__ is random.random.__self__
    assert pickle.loads(pickles.dumps(random.Random(1))).random() == random.Random(1).random()


def test_a_local_class_that_returns_does_not_change_the_original():
    class Local:
        rate = 1

    data = pickles.dumps(Local())
    Local.rate = 2

    assert type(pickle.loads(data)) is Local
    assert Local.rate == 2


class Refused(Exception):
    def __init__(self, order, why="unknown"):
        super().__init__(f"order {order}: {why}")
        self.order = order
        self.lock = threading.Lock()


class Reformats(Exception):
    def __init__(self, name):
        super().__init__(f"no such user: {name}")


class Missing(FileNotFoundError):
    def __init__(self, name):
        super().__init__(errno.ENOENT, f"no {name}")


def round_trip(error, cause=None):
    try:
        raise error from cause
    except Exception as raised:
        return errors.unpack(errors.pack(raised), RemoteTraceback)


@pytest.mark.parametrize(
    "error",
    [Refused(7, "no stock"), Reformats("ada"), Missing("disk"), KeyError("ada")],
    ids=lambda error: type(error).__name__,
)
def test_an_exception_keeps_its_class_and_its_message(error):
    copy = round_trip(error)

    assert type(copy) is type(error)
    assert str(copy) == str(error)


def test_the_traceback_follows_the_exceptions_own_causes():
    copy = round_trip(Refused(7), cause=KeyError("stock"))

    assert copy.order == 7
    assert type(copy.__cause__) is KeyError
    assert "in round_trip" in str(copy.__cause__.__cause__)
    assert not hasattr(copy, "__notes__")
