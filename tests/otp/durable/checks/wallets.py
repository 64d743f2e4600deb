"""Versions of a durable class, which nodes can import without pytest."""

import os

import otp


class Bell(otp.Actor):
    rings = 0

    def ring(self, times: int) -> int:
        self.rings += times
        return self.rings


class Wallet(otp.Durable):
    cents: int = 0

    def add(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    def ring(self) -> None:
        self.otp.later(Bell, "bell").ring(1)


class Renamed(otp.Durable):
    balance: int = 0

    def add(self, cents: int) -> int:
        self.balance += cents
        return self.balance


def note(saved, version):
    with open(os.environ["UPGRADES"], "a") as file:
        file.write("x")
    return saved


class Newer(Wallet, version=2, upgrade=note): ...


class Crashing(Wallet, version=2, upgrade=lambda *_: os._exit(1)): ...
