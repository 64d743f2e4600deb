"""A program that starts a node, and makes as many calls as each line of its input says.

It prints the pids of all its processes when it is ready, and again after each round. Earlier
versions run it too, so it imports nothing from `benchmarks`.
"""

from __future__ import annotations

import os
import sys
from typing import Any

import otp


class Plain(otp.Actor):
    def echo(self, number: int) -> int:
        return number


class Saving(otp.Durable):
    count: int = 0

    def echo(self, number: int) -> int:
        self.count += 1
        return number


def main(kind: str) -> None:
    """`kind` is "plain", "metrics", "key" or "durable"."""
    child = otp.PerKey("plain", Plain) if kind == "key" else otp.ChildSpec("plain", Plain)
    cls: Any = Plain
    if kind == "durable":
        cls = Saving
        child = otp.ChildSpec("plain", cls, durable={"dir": "data"})
    metrics = {"textfile": os.path.abspath("calls.prom")} if kind == "metrics" else None
    with otp.start(otp.Supervisor("root", children=[child]), metrics=metrics) as node:
        plain = node.ref(cls, "plain", key="ada" if kind in ("key", "durable") else None)
        plain.echo(0)
        pids = [os.getpid(), *(row.pid for row in node.processes() if row.pid)]
        print(*pids, flush=True)
        for line in sys.stdin:
            for number in range(int(line)):
                plain.echo(number)
            print(*pids, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
