"""An operation for `benchmarks.age` that leaks in every way, each in another process."""

import os

import otp
from benchmarks.age.operations import operation, start

TEXTS = 1_000


class Hoarder(otp.Actor):
    def __init__(self):
        self.texts = []

    def keep(self):
        self.texts += [f"text {number}" for number in range(TEXTS)]


@operation("a leak", fills_after=1)
def leak(folder):
    with start(folder, otp.ChildSpec("hoarder", Hoarder)) as node:

        def step(number):
            node.ref(Hoarder, "hoarder", timeout=60).keep()
            node.start_child("/", otp.Supervisor(f"kept-{number}", []))
            os.open(os.devnull, os.O_RDONLY)

        yield step
