"""The actors of the tests of `ref_all`."""

import os
from collections.abc import Iterator
from typing import Any

import otp
from tests.support.gate import Gate


class Base(otp.Actor):
    version = 1
    runs = 0

    def load(self, version: int) -> int:
        self.runs += 1
        old, self.version = self.version, version
        return old

    def state(self) -> list[int]:
        return [self.version, self.runs]


class Model(Base):
    def __init__(self, slow_start: Gate | None = None) -> None:
        if slow_start is not None and os.path.exists(f"{slow_start.folder}/slow"):
            slow_start.wait()

    def wait(self, gate: Gate) -> int:
        self.runs += 1
        return gate.wait()

    def think(self) -> int:
        return sum(range(100_000))

    def keep(self, value: Any) -> None:
        self.runs += 1

    def where(self) -> str:
        return self.otp.path

    def fail_at(self, path: str) -> str:
        if self.otp.path == path:
            raise KeyError(path)
        return "fine"

    def lines(self) -> Iterator[int]:
        yield 1

    def tell_all(self, to: str, version: int) -> dict[str, str]:
        answers = self.otp.ref_all(Model, to, return_exceptions=True).load(version)
        return {address: str(answer) for address, answer in answers.items()}

    def cast_all(self, version: int) -> list[str]:
        return list(self.otp.ref_all(Model, "models").load.cast(version))

    def wait_for_all(self, gate: Gate) -> int:
        return len(self.otp.ref_all(Model, "models", timeout=60).wait(gate))


class AsyncModel(Base):
    concurrency = 2

    async def tell_all(self, to: str, version: int) -> dict[str, int]:
        return await self.otp.aio_ref_all(Base, to).load(version)


class Account(otp.Durable):
    balance: int = 0

    def read(self) -> int:
        return self.balance
