"""Messages that travel in a file where they can, and in their frame where they cannot."""

from __future__ import annotations

import errno
import os
import pickle
import socket
from collections.abc import Iterator
from random import Random

import pytest

import otp
from otp.core import codec, large, pickled
from otp.core.large import LARGE_QUEUE_BYTES_MAX, LargeFrame
from otp.core.messages import LARGE_BYTES_MIN, MEDIUM_BYTES_MIN
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import CALL, CAST, Envelope, OpenPool
from otp.mailroom.endpoint import Endpoint
from otp.mailroom.holding import HeldMessages
from otp.mailroom.pools import WaitingCall, WorkerPool
from otp.worker.mailbox import Mailbox

DATA = Random(1).randbytes(MEDIUM_BYTES_MIN)
VALUES = [DATA, 1, [bytearray(DATA)], DATA.hex(), [DATA[n::50] for n in range(50)]]
LARGE_COUNT = LARGE_QUEUE_BYTES_MAX // LARGE_BYTES_MIN
Pair = tuple[FrameSocket, FrameSocket]


@pytest.fixture
def pair() -> Iterator[Pair]:
    here, there = (FrameSocket(sock, large=True) for sock in socket.socketpair())
    yield here, there
    here.close()
    there.close()


def frame_of(value: object) -> bytes:
    encoding, body = codec.dump(value)
    return codec.encode_local_frame(Envelope(CAST, "a", "b", codec=encoding, body=body))


def value_of(frame: bytes) -> object:
    envelope = codec.decode_frame(frame)
    return codec.Decoder(object)(envelope.codec, envelope.body)


def carried(here: FrameSocket, there: FrameSocket, values: list[object]) -> list[bytes]:
    """Sends values, checks that they arrive in order, and returns their frames."""
    for value in values:
        here.send(frame_of(value))
    frames: list[bytes] = []
    while len(frames) < len(values):
        here.flush()
        frames += there.receive()
        assert not there.drained
    assert list(map(value_of, frames)) == values
    assert here.load_with(b"") == 0
    return frames


def files_in(frames: list[bytes]) -> int:
    return sum(isinstance(frame, LargeFrame) for frame in frames)


def test_files_are_sent_only_to_a_side_that_has_agreed(pair: Pair) -> None:
    here, there = pair
    assert files_in(carried(here, there, VALUES)) == 0
    there.agree_on_files()
    assert here.receive() == []
    assert files_in(carried(here, there, VALUES)) == 4
    successor = FrameSocket(here.sock, large=True)
    successor.unread = here.unread
    assert files_in(carried(there, successor, [DATA]) + carried(successor, there, [DATA])) == 2
    successor.close()


def test_a_message_arrives_although_the_kernel_refuses_its_file(pair: Pair, monkeypatch) -> None:
    random = Random(2)
    send_fds = socket.send_fds

    def sometimes(*arguments):
        if random.random() < 0.3:
            raise OSError(errno.ETOOMANYREFS, "too many descriptors in flight")
        return send_fds(*arguments)

    monkeypatch.setattr(socket, "send_fds", sometimes)
    pair[0].agree_on_files()
    assert 0 < files_in(carried(*pair, VALUES * 4)) < 16


def test_queued_messages_keep_few_files_open(pair: Pair, monkeypatch) -> None:
    monkeypatch.setattr(large, "medium_files_max", lambda: 3)
    pair[0].agree_on_files()
    before = len(os.listdir("/proc/self/fd"))
    frames = carried(*pair, [[DATA]] * 8)
    assert files_in(frames) == 8
    assert len(os.listdir("/proc/self/fd")) <= before + 3


def test_a_closed_connection_is_noticed_before_anything_is_queued(pair: Pair) -> None:
    """A client then repeats the message on a new connection."""
    here, there = pair
    here.agree_on_files()
    there.close()
    with pytest.raises(EOFError):
        here.send_now(frame_of(DATA))
    assert not here.waiting


def test_a_medium_pickle_can_be_part_of_another_message() -> None:
    assert codec.Decoder(object)(*codec.short(codec.dump([DATA]))) == [DATA]
    assert value_of(codec.in_one_piece(frame_of([DATA]))) == [DATA]


@pytest.mark.parametrize("size", [10, MEDIUM_BYTES_MIN, LARGE_BYTES_MIN])
def test_shared_values_are_copied_where_their_files_cannot_go(pair: Pair, size: int) -> None:
    here, there = pair
    shared = otp.share(bytearray(size))
    encoding, body = codec.dump_pickled(shared, b"keys")
    here.send(codec.encode_local_frame(Envelope(CAST, "a", "b", codec=encoding, body=body)))
    while not (frames := there.receive()):
        here.flush()
    assert files_in(frames) == (size >= LARGE_BYTES_MIN)
    assert not any(large.large_sizes(frames[0]))
    assert value_of(frames[0]) == pickle.loads(pickle.dumps(shared, 4)) == bytes(size)
    assert pickled.plain_part(codec.decode_frame(frames[0]).body, pickled.KEYS) == b"keys"


def test_a_message_copies_the_shared_values_beyond_its_limit(monkeypatch) -> None:
    monkeypatch.setattr(pickled, "SHARED_FILES_MAX", 2)
    values = [DATA + bytes(n) for n in range(3)]
    frame = frame_of(list(map(otp.share, values)))
    assert len(large.large_sizes(frame)) == 2
    assert value_of(frame) == values


def test_a_queue_counts_each_shared_value_once(pair: Pair, monkeypatch) -> None:
    monkeypatch.setattr(large, "LARGE_QUEUE_BYTES_MAX", len(DATA))
    here, there = pair
    here.agree_on_files()
    endpoint = Endpoint(here, "a")
    envelope = Envelope(CAST, "a", "b")
    first, second = (frame_of(otp.share(DATA)) for _ in range(2))
    assert [endpoint.send(envelope, one) for one in (first, first, second)] == [True, True, False]
    here.flush()
    frames = []
    while not there.drained:
        frames += there.receive()
    assert frames[0].file.shared == frames[1].file.shared
    assert endpoint.send(envelope, second)
    pool = WorkerPool(OpenPool("a", 1, 10))
    assert pool.add(WaitingCall(envelope, frames[0], 1.0), 0.0) is None
    assert pool.add(WaitingCall(envelope, second, 1.0), 0.0).kind == "overloaded"


def capacity(queue: str, size: int) -> int:
    """Returns how many messages of this size a queue takes while nobody reads."""
    envelope = Envelope(CAST, "a", "b", body=bytes(size))
    frame = codec.encode_local_frame(envelope)
    here, there = socket.socketpair()
    endpoint = Endpoint(FrameSocket(here, large=True, any_files=True), "a")
    held = HeldMessages()
    pool = WorkerPool(OpenPool("a", 1, 100_000))
    mailbox = Mailbox()

    def is_refused(number: int) -> object:
        match queue:
            case "connection":
                endpoint.channel.flush()
                return not endpoint.send(envelope, frame)
            case "held":
                return held.add(envelope, frame, 0.0)
            case "pool":
                return pool.add(WaitingCall(Envelope(CALL, "a", "b", number), frame, 1.0), 0.0)
        mailbox.put(envelope)
        return mailbox.full

    count = next(filter(is_refused, range(10_000)))
    endpoint.close()
    there.close()
    return count


@pytest.mark.parametrize(
    "queue", [pytest.param("connection", marks=pytest.mark.long), "held", "pool", "mailbox"]
)
def test_a_queue_never_takes_fewer_messages_of_a_smaller_size(queue: str) -> None:
    sizes = [16_000, 70_000, MEDIUM_BYTES_MIN - 1, MEDIUM_BYTES_MIN, LARGE_BYTES_MIN - 1]
    counts = [capacity(queue, size) for size in sizes]
    assert counts == sorted(counts, reverse=True)
    assert LARGE_COUNT < counts[-1] < 1.25 * LARGE_COUNT
