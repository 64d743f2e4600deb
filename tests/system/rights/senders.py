"""Workers that send or forward any message, so that a test can choose where it comes from."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import otp
from otp.core import codec
from otp.core.protocol.frames import CALL, MSGPACK

# lmdb imports this at its first use. By then the user is `nobody`, who cannot read a private clone.
with suppress(ImportError):
    import lmdb._envid  # noqa: F401

SECONDS = 60


class Send(otp.Request[str], frozen=True):
    """Returns the text of the error, if the message is a call that fails."""

    kind: int
    to: str
    encoding: int
    body: bytes
    over_lane: bool = False


class _Encoded(codec.Prepared):
    name = "message"

    def __init__(self, encoding: int, body: bytes) -> None:
        self._encoded = encoding, body

    def dump(self, node: str) -> tuple[int, bytes]:
        return self._encoded

    def load(self, codec: int, body: bytes) -> None:
        return None


class Sender(otp.GenServer):
    def handle_call(self, send: Send, sender: otp.From[str]) -> str:
        if send.kind == CALL:
            return self._error(send, _Encoded(send.encoding, send.body))
        self._process.post(send.kind, send.to, 0, send.body, codec=send.encoding)
        # The receiver rejects this call only after it has dealt with the message before it.
        self._error(send, _Encoded(MSGPACK, b"\xc1"))
        return ""

    def _error(self, send: Send, request: Any) -> str:
        try:
            if send.over_lane:
                self.lane(send.to, timeout=SECONDS).call(request, timeout=SECONDS)
            else:
                self.call(send.to, request, timeout=SECONDS)
        except otp.CallTimeout, otp.NoProcess, otp.NodeDown, otp.ServerDown:
            raise
        except Exception as error:
            return str(error)
        return ""


class Forwarder(otp.GenServer):
    def __init__(self) -> None:
        self.to = ""

    def handle_call(self, request: Any, sender: otp.From[Any]) -> Any:
        sender.pass_on(self.to)
        return otp.NoReply


class Counter(otp.Durable):
    count: int = 0

    def add(self) -> int:
        self.count += 1
        return self.count

    def add_to(self, key: str) -> None:
        self.otp.later(Counter, "counters", key=key).add()

    def read(self) -> int:
        return self.count
