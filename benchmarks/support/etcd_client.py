"""Puts to etcd over gRPC, its own protocol, as a comparison for durable actors.

The JSON gateway would add a translation to each put. The client writes the frames of HTTP/2 to a
raw socket, so that it takes little CPU from the members.
"""

from __future__ import annotations

import json
import socket
import struct
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from itertools import count
from multiprocessing.connection import wait
from time import monotonic, sleep
from typing import Final
from urllib.parse import urlsplit

from benchmarks.support.socket_load import READ_BYTES, REPLY_S_MAX

REPEAT_S: Final = 0.01
"""The time between puts while there is no leader."""
LEADER_S_MAX: Final = 20.0
POLL_S: Final = 0.05

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
_HEAD: Final = struct.Struct(">IBI")  # length and type, flags, stream
_PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_WINDOW_BYTES: Final = 1 << 30  # enough for all replies of a run
_PUT: Final = (
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/etcdserverpb.KV/Put"),
    (b":authority", b"etcd"),
    (b"content-type", b"application/grpc"),
    (b"te", b"trailers"),
)


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return _HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


def _short(text: bytes) -> bytes:
    """Encodes a string with its length. Below 127 bytes, HPACK and protobuf do that alike."""
    assert len(text) < 127, text
    return bytes([len(text)]) + text


class EtcdClient:
    """One connection to one member."""

    def __init__(self, endpoint: str) -> None:
        url = urlsplit(endpoint)
        self._sock = socket.create_connection((url.hostname, url.port or 0), REPLY_S_MAX)
        self._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        window = _frame(WINDOW_UPDATE, 0, 0, _WINDOW_BYTES.to_bytes(4))
        self._sock.sendall(_PREFACE + _frame(SETTINGS, 0, 0) + window)
        self._streams, self._received = count(1, 2), b""
        self._headers = b"".join(b"\0" + _short(name) + _short(value) for name, value in _PUT)

    def put(self, key: str, value: str) -> None:
        """Returns when the put is committed. Raises TimeoutError if it is not."""
        if not self._is_answered(self._send(key, value), REPLY_S_MAX):
            raise TimeoutError(f"etcd: a put has not succeeded within {REPLY_S_MAX:g} s")

    def put_repeatedly(self, key: str, value: str) -> None:
        """Sends puts without waiting, until one of them is committed.

        A member forwards a put to the leader that it knows. If that one is dead, a client that only
        waited would lose 7 seconds.
        """
        first, deadline = self._send(key, value), monotonic() + LEADER_S_MAX
        while not self._is_answered(first, REPEAT_S):
            if monotonic() > deadline:
                raise TimeoutError(f"etcd: no put has succeeded within {LEADER_S_MAX:g} s")
            self._send(key, value)

    def close(self) -> None:
        """Closes the connection."""
        self._sock.close()

    def _send(self, key: str, value: str) -> int:
        """Sends a `PutRequest`, and returns the number of its stream."""
        stream = next(self._streams)
        request = b"\x0a" + _short(key.encode()) + b"\x12" + _short(value.encode())
        message = len(request).to_bytes(5) + request  # the first byte means: not compressed
        headers = _frame(HEADERS, END_HEADERS, stream, self._headers)
        self._sock.sendall(headers + _frame(DATA, END_STREAM, stream, message))
        return stream

    def _is_answered(self, first: int, seconds: float) -> bool:
        """Waits for data in the stream `first` or a later one. An error has only headers."""
        deadline = monotonic() + seconds
        while wait([self._sock], max(0.0, deadline - monotonic())):
            if not (more := self._sock.recv(READ_BYTES)):
                raise RuntimeError("etcd: the member has closed the connection")
            self._received += more
            if self._read_frames() >= first:
                return True
        return False

    def _read_frames(self) -> int:
        """Handles all complete frames. Returns the last stream with data, or 0."""
        answered = 0
        while len(self._received) >= _HEAD.size:
            head, flags, stream = _HEAD.unpack_from(self._received)
            kind, end = head & 0xFF, _HEAD.size + (head >> 8)
            if len(self._received) < end:
                break
            payload, self._received = self._received[_HEAD.size : end], self._received[end:]
            if kind == DATA and payload:
                answered = max(answered, stream)
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self._sock.sendall(_frame(kind, ACK, 0, payload if kind == PING else b""))
        return answered


def leader(endpoints: Sequence[str]) -> int:
    """Waits until all members have the same leader and the same log. Returns its number."""
    deadline = monotonic() + LEADER_S_MAX
    while monotonic() < deadline:
        ids, leaders, positions = zip(*map(_status, endpoints), strict=True)
        if len({*leaders}) == len({*positions}) == 1 and leaders[0] and leaders[0] in ids:
            return ids.index(leaders[0])
        sleep(POLL_S)
    raise TimeoutError(f"etcd: the members have no common leader within {LEADER_S_MAX:g} s")


def _status(endpoint: str) -> tuple[str, str, str]:
    """Returns the id of a member, that of its leader, and its last applied entry, if it answers."""
    try:
        with closing(HTTPConnection(urlsplit(endpoint).netloc, timeout=REPLY_S_MAX)) as http:
            http.request("POST", "/v3/maintenance/status", b"{}")
            status = json.load(http.getresponse())
        return status["header"]["member_id"], status["leader"], status["raftAppliedIndex"]
    except OSError, HTTPException, KeyError, ValueError:
        return "", "", ""
