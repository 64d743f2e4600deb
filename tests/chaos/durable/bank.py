"""The durable class on the machines."""

import otp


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
