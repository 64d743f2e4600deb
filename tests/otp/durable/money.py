"""Money that keeps moving between the keys of two children."""

import random

import otp

CHILDREN = ("accounts", "savings")
KEYS = [f"key {number}" for number in range(8)]


class Purse(otp.Durable):
    """The sum of all balances is 0, once no call is on its way."""

    balance: int = 0

    def send(self, child: str, key: str, amount: int, retry: bool) -> None:
        self.balance -= amount
        options = {"retry": True} if retry else {}  # version 0.2 runs this class, too
        self.otp.later(Purse, child, key=key, **options).receive(amount)

    def spread(self, times: int) -> None:
        for key in KEYS * times:
            self.send("savings", key, 1, False)

    def receive(self, amount: int) -> None:
        self.balance += amount

    def add(self) -> int:
        self.balance += 1
        return self.balance


def transfer(node, draw: random.Random, *, retry=True, **options):
    source, target = draw.sample(CHILDREN, 2)
    purse = node.ref(Purse, source, key=draw.choice(KEYS), timeout=60, **options)
    purse.send(target, draw.choice(KEYS), draw.randint(1, 10**6), retry and draw.random() < 0.5)
