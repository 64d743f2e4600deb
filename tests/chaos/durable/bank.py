"""The class on the machines. There, the link $CLOCK has the error of the time of day."""

import os
import time

import otp


def wrong_time(real=time.time_ns):
    return real() + int(os.readlink(os.environ["CLOCK"])) * 10**9


if __name__ == "bank":
    time.time_ns = wrong_time
    time.time = lambda: wrong_time() / 1e9


class Account(otp.Durable):
    """Each method returns the length of `log`, which places the call in the key's history."""

    log: list[str] = []  # noqa: RUF012

    def read(self) -> int:
        return len(self.log)

    def write(self, name: str, to: str = "") -> int:
        self.log.append(name)
        if to:
            self.otp.later(Account, "accounts", key=to, retry=True).write(f"{name} received")
        return len(self.log)
