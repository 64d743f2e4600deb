"""Actors for the tests of `otp.PerKey`."""

from __future__ import annotations

import os
from collections.abc import Iterator

import otp
from tests.gate import Gate


class Room(otp.Actor):
    """Some keys misbehave as their names say."""

    def __init__(self, gate: Gate | None = None, topic: str = "") -> None:
        self.gate = gate
        self.lines = [topic] if topic else []
        if self.otp.key == "broken":
            raise RuntimeError("no such room")
        if self.otp.key == "ignored":
            raise otp.Ignore
        if self.otp.key == "slow start":
            gate.wait()
        if self.otp.key == "ticking":
            self.otp.every(0.02, self.who)

    def on_stop(self, reason):
        if self.otp.key == "slow stop":
            self.gate.wait()

    def who(self) -> tuple[str, int]:
        return self.otp.key, os.getpid()

    def say(self, line: str) -> list[str]:
        print(line, flush=True)
        self.lines.append(line)
        return self.lines

    def replay(self) -> Iterator[str]:
        yield from self.lines

    def block(self) -> None:
        self.gate.wait()

    def close(self) -> None:
        self.gate.wait()
        raise otp.Stop

    def crash(self) -> None:
        os._exit(3)


class OnB:
    def locate(self, via):
        return "rooms@b"
