"""A node that has the authkey, but must not run code on other nodes."""

from __future__ import annotations

import os
import pickle
import threading
from collections.abc import Iterator
from multiprocessing.connection import Connection, Listener
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.core.codec import decode_envelope, encode
from otp.core.protocol.frames import CALL, HELLO, LANE, PICKLE, REPLY, Envelope
from otp.testing import Start

KEY = b"k" * 32
OWN_PID = "<1.1@a>"
"""A process of the attacked node. The hostile node claims that its reply comes from there."""


class Evil:
    """Runs a command when it is unpickled."""

    def __init__(self, file: Path) -> None:
        self.file = file

    def __reduce__(self) -> Any:
        return os.system, (f"touch {self.file}",)


def serve(connection: Connection, body: bytes) -> None:
    connection.send_bytes(encode(Envelope(HELLO, "", "b")))
    while True:
        try:
            envelope = decode_envelope(connection.recv_bytes())
        except EOFError, OSError:
            return
        if envelope.kind == LANE:
            connection.send_bytes(encode(Envelope(HELLO, envelope.frm, OWN_PID)))
        elif envelope.kind == CALL:
            reply = Envelope(REPLY, envelope.frm, OWN_PID, envelope.ref, codec=PICKLE, body=body)
            connection.send_bytes(encode(reply))


@pytest.fixture
def evil_file(tmp_path: Path) -> Path:
    return tmp_path / "evil"


@pytest.fixture
def hostile_port(evil_file: Path) -> Iterator[int]:
    """Where the hostile node listens."""
    body = pickle.dumps(Evil(evil_file))

    def accept(listener: Listener) -> None:
        while True:
            try:
                connection = listener.accept()
            except OSError:
                return  # the test is over
            threading.Thread(target=serve, args=(connection, body), daemon=True).start()

    with Listener(("127.0.0.1", 0), authkey=KEY) as listener:
        threading.Thread(target=accept, args=(listener,), daemon=True).start()
        port: int = listener.address[1]
        yield port


@pytest.mark.long
def test_a_pickle_of_another_node_is_never_read(
    otp_start: Start, tmp_path: Path, evil_file: Path, hostile_port: int
) -> None:
    key = tmp_path / "key"
    key.touch(mode=0o600)
    key.write_bytes(KEY)
    peers = {"b": f"127.0.0.1:{hostile_port}"}
    tree = otp.Supervisor("root", children=[])
    node = otp_start(tree, name="a", peers=peers, authkey_file=str(key))
    with pytest.raises(otp.Undecodable, match="pickle"):
        node.call("x@b", None)
    with node.lane("x@b") as lane, pytest.raises(otp.Undecodable, match="pickle"):
        lane.call(None)
    assert not evil_file.exists()
