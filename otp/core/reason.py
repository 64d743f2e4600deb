"""Why a process has exited. A process pool needs this without waiting for the import of msgspec."""

lazy from typing import Literal

from otp.core.record import Record

type ReasonKind = Literal["normal", "shutdown", "killed", "crash", "noconnection", "noproc"]

REASON_CHARS_MAX = 4_000
"""Longer texts of reasons are cut, since reports, signals and log lines contain them."""


class Reason(Record):
    """Why a process exited: the OTP name for the reason, plus details."""

    __match_args__ = ("kind", "text")

    kind: ReasonKind
    text: str = ""

    def __init__(self, kind: ReasonKind, text: str = "") -> None:
        vars(self).update(kind=kind, text=text[:REASON_CHARS_MAX])

    def __post_init__(self) -> None:
        """msgspec calls this instead of `__init__`, after it has decoded the fields."""
        vars(self).update(text=self.text[:REASON_CHARS_MAX])

    def __str__(self) -> str:
        return f"{self.kind}: {self.text}" if self.text else self.kind
