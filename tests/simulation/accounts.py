"""The durable class of the simulator. Each run of a method leaves a note for the checks."""

from __future__ import annotations

from typing import Any, NamedTuple

from otp.durable.durable import Durable

GROUP = "accounts"
VAULT = "vault"
"""The key that gets the money of closed accounts."""

world: Any = None
"""The `ShardWorld` of the current seed."""


class Run(NamedTuple):
    """A run of a method that changes `key`. It has seen the state that the run `before` has left.

    `id` identifies the call of a caller. A call for later has the id of the call that made it.
    """

    method: str
    id: int
    key: str
    before: int
    at: float


class Account(Durable):
    """`last` is the number of the run that has left this state."""

    balance: int = 0
    last: int = 0

    def read(self) -> tuple[int, int]:
        return self.last, self.balance

    def deposit(self, id: int, amount: int, seconds: float) -> int:
        world.running.spend(seconds)
        self.balance += amount
        return self._ran("deposit", id)

    def transfer(self, id: int, amount: int, to: str, retry: bool) -> int:
        self.balance -= amount
        self.otp.later(Account, GROUP, key=to, retry=retry).receive(id, amount, 0)
        if self.balance < 0:  # so late that there is something to discard
            raise ValueError("not enough money")
        return self._ran("transfer", id)

    def close(self, id: int) -> int:
        """No state is left, so the call to the vault shows in the log that it has run."""
        self._ran("close", id)
        self.otp.later(Account, GROUP, key=VAULT).receive(id, self.balance, self.last)
        self.otp.delete()
        return self.last

    def receive(self, id: int, amount: int, closed_by: int) -> None:
        self.balance += amount
        world.perhaps_raise()
        self._ran("receive", id)

    def remind(self, id: int, after: float, retry: bool, name: str | None) -> int:
        key = self.otp.key
        self.otp.later(Account, GROUP, key=key, after=after, retry=retry, name=name).ring(id)
        return self._ran("remind", id)

    def forget(self, id: int, name: str) -> int:
        self.otp.cancel(name)
        return self._ran("forget", id)

    def ring(self, id: int) -> None:
        world.perhaps_raise()
        self._ran("ring", id)

    def _ran(self, method: str, id: int) -> int:
        runs = world.history.runs
        number = len(runs) + 1
        runs[number] = Run(method, id, self.otp.key, self.last, world.running.clock())
        self.last = number
        return number
