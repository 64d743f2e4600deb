"""Tells the program that has started a node about dropped casts, which raise no error."""

from __future__ import annotations

from collections.abc import Callable

from otp.core.frames import Failure

RECEIVERS_MAX = 100
"""No more receivers are named, since a program can make up any number of addresses."""


class DropWarnings:
    """Writes one line for each receiver. `root` is the id of the tree."""

    def __init__(self, root: str, write: Callable[[str], None]) -> None:
        self._root = root
        self._write = write
        self._named: set[str] = set()

    def warn(self, receiver: str, failure: Failure) -> None:
        """`receiver` is the path of a process, or else the address that the sender has used."""
        address = receiver.removeprefix(f"{self._root}/")
        if address in self._named or len(self._named) >= RECEIVERS_MAX:
            return
        self._named.add(address)
        self._write(f"otp: casts to {receiver} were dropped: {_cause_and_remedy(failure)}")


def _cause_and_remedy(failure: Failure) -> str:
    match failure.kind:
        case "overloaded":
            return (
                f"it is overloaded ({failure.text}); to keep the sender from running ahead, use "
                "a call at intervals, such as for every 100th message"
            )
        case "serverdown":
            return "it exited before handling them; to wait for earlier casts, use a call"
        case "noproc":
            cause = "no process has this address"
        case "nodedown":
            cause = f"node {failure.text} is not connected"
        case _:
            cause = failure.text
    return f"{cause}; use a call if a message must arrive"
