"""A durable key that defers jobs, and the workers that run them."""

import asyncio
import ctypes
import os
import time
from pathlib import Path
from typing import Any

import otp


def note(log: str, line: str) -> None:
    with open(log, "a") as file:
        print(line, file=file)


class Worker(otp.Actor):
    """Does what the name of a job says. One that waits ends when the file LOG.go exists."""

    def run(self, log: str, job: str) -> Any:
        note(log, job)
        if job == "crash":
            os.kill(os.getpid(), 9)
        if job == "raise":
            raise ValueError("bad page")
        if job == "hang in C":
            ctypes.PyDLL(None).sleep(600)
        while job.startswith("wait") and not Path(f"{log}.go").exists():
            if self.otp.cancelled:
                note(log, "cancelled")
                break
            time.sleep(0.005)  # noqa: TID251
        return {"object": object(), "text": "no number"}.get(job, 7)


class Killable(Worker):
    kill_on_cancel = True


class Concurrent(otp.Actor):
    concurrency = 4

    async def run(self, log: str, job: str) -> int:
        note(log, job)
        while len(Path(log).read_text().splitlines()) < 3:
            await asyncio.sleep(0.005)  # noqa: TID251
        if job == "crash":
            os.kill(os.getpid(), 9)
        await asyncio.sleep(0.05)  # noqa: TID251
        return 7


class Batch(otp.Durable):
    outcomes: dict[str, list[otp.Outcome[int]]] = {}  # noqa: RUF012

    def submit(self, log: str, jobs: list[str], attempts: int | None = None) -> None:
        for job in jobs:
            later = self.otp.later(Worker, "workers", name=job, attempts=attempts, then=self.ended)
            later.run(log, job)

    def ended(self, how: otp.Outcome[int]) -> None:
        self.outcomes.setdefault(how.name, []).append(how)

    def cancel(self, job: str) -> None:
        self.otp.cancel(job)

    def change_mind(self, log: str) -> None:
        self.submit(log, ["job"])
        self.cancel("job")

    def close(self) -> None:
        self.otp.delete()

    def read(self) -> dict[str, list[otp.Outcome[int]]]:
        return self.outcomes
