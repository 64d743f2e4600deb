"""One node whose accounts have a single copy."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Final

import otp
from benchmarks.durable.account import Account
from otp.core.system.disks import RAM_FILE_SYSTEMS, file_system_of

CALL_S_MAX: Final = 20.0


@contextmanager
def on_disk() -> Iterator[Path]:
    """Yields a temporary folder that is not in RAM."""
    is_in_ram = file_system_of(tempfile.gettempdir()) in RAM_FILE_SYSTEMS
    with tempfile.TemporaryDirectory(prefix="bench", dir="/var/tmp" if is_in_ram else None) as name:
        yield Path(name)


def one_node(folder: Path) -> otp.StartedNode:
    """Starts a node whose accounts have one copy."""
    child = otp.ChildSpec("accounts", Account, durable={"dir": str(folder / "accounts")})
    return otp.start(otp.Supervisor("bank", children=[child]), log="none")


def depositor(node: otp.Node, key: str) -> Callable[[], int]:
    """Returns a function that adds 1 to a key, and waits for the answer."""
    return partial(node.ref(Account, "accounts", key=key, timeout=CALL_S_MAX).deposit, 1)


def seconds_of(action: Callable[[], object]) -> float:
    """Returns the time that an action takes."""
    start = perf_counter()
    action()
    return perf_counter() - start
