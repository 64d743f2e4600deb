"""The classes whose waiting jobs `named_jobs.py` saves. Their names must never change."""

from pathlib import Path

import otp


class Painter(otp.Actor):
    refuses = (ValueError,)

    def paint(self, order: str, failures: int) -> int:
        """Fails so many times, and then returns the number of its try."""
        with open(f"{order}.tries", "a") as file:
            file.write("x")
        tries = len(Path(f"{order}.tries").read_text())
        if tries <= failures:
            raise ValueError("the paint is dry")
        return tries


class Order(otp.Durable):
    ends: tuple[str, ...] = ()

    def place(self, order: str, failures: int, attempts: int, pool: str) -> None:
        later = self.otp.later(Painter, pool, name="work", attempts=attempts, then=self.ended)
        later.paint(order, failures)

    def cancel(self) -> None:
        self.otp.cancel("work")

    def ended(self, outcome: otp.Outcome[int]) -> None:
        failure = "cancelled" if outcome.cancelled else "failed"
        self.ends += (f"try {outcome.result}" if outcome.ok else failure,)

    def read(self) -> tuple[str, ...]:
        return self.ends
