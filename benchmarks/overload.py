"""Answers per second of a pool that gets more calls than it can handle.

Calls arrive at a fixed rate. The count begins once the queue is long enough for calls to time out.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Any, Final

import otp
from benchmarks.report import Results, at_least_times, run

WORKERS: Final = 2
CALL_S: Final = 0.05
TIMEOUT_S: Final = 0.5
WARM_UP_S: Final = 3 * TIMEOUT_S
CAPACITY: Final = WORKERS / CALL_S
LOADS: Final = (1.5, 5)


class Model(otp.Actor):
    """Takes a fixed time for each call."""

    def predict(self) -> None:
        time.sleep(CALL_S)


async def answers_per_second(load: float, seconds: float) -> float:
    """Calls a new pool at `load` times its capacity."""
    answered: list[float] = []
    tree = otp.Supervisor("root", [otp.Pool("model", Model, size=WORKERS)])
    async with otp.aio.start(tree) as node, asyncio.TaskGroup() as calls:
        model: Any = node.ref(Model, "model", timeout=TIMEOUT_S)
        start = time.monotonic()

        async def call() -> None:
            with suppress(otp.CallTimeout):
                await model.predict()
                answered.append(time.monotonic() - start - WARM_UP_S)

        rate = load * CAPACITY
        for number in range(int(rate * (WARM_UP_S + seconds))):
            await asyncio.sleep(start + number / rate - time.monotonic())
            calls.create_task(call())
    return sum(0 <= at < seconds for at in answered) / seconds


def measure(quick: bool) -> Results:
    """Measures each of `LOADS`."""
    rates = {load: asyncio.run(answers_per_second(load, 1 if quick else 10)) for load in LOADS}
    question = "answers at {:g} times a pool's capacity; floor: its capacity"
    rows = [
        at_least_times(question.format(load), "/s", rates[load], CAPACITY, 0.8) for load in LOADS
    ]
    return {"answers_per_s": {str(load): rate for load, rate in rates.items()}}, rows


def main() -> None:
    """Measure and print."""
    run("overload", __doc__, measure)


if __name__ == "__main__":
    main()
