"""Servers and functions for large messages."""

from __future__ import annotations

from typing import Any

import numpy as np

import otp


class Half(otp.GenServer):
    """Returns half of an array, or of bytes. Waits with the reply until a cast arrives."""

    def __init__(self) -> None:
        self.waiting: list[tuple[otp.From[Any], Any]] = []
        self.casts: list[int] = []

    def handle_call(self, request: Any, sender: otp.From[Any]) -> Any:
        if isinstance(request, np.ndarray | bytes):
            return half(request)
        match request:
            case "casts":
                return self.casts
            case "waiting":
                return len(self.waiting)
            case ("wait", value):
                self.waiting.append((sender, value))
                return otp.NoReply
            case ("ask", to, value):
                return self.call(to, value, timeout=30)
        raise ValueError(request)

    def handle_cast(self, message: Any) -> None:
        if isinstance(message, str):
            for sender, value in self.waiting:
                sender.reply(half(value))
            self.waiting.clear()
        else:
            self.casts.append(len(message))


def half(value: Any) -> Any:
    """Changes the value, too: it belongs to the receiver."""
    if isinstance(value, np.ndarray):
        value[0] += 1
    return value[: len(value) // 2]


class Data(otp.Request[bytes], frozen=True):
    """A declared request, which travels as msgpack."""

    key: str
    data: bytes


class Keeper(otp.GenServer):
    """Returns the data of a request."""

    def handle_call(self, request: Data, sender: otp.From[bytes]) -> bytes:
        return request.data
