"""An actor and a program that record their starts in the folder $WITNESS_DIR.

Each holds a `flock`, which ends only when its last process has died. So the kernel decides whether
two ran at once, without clocks and without otp. Every node has its own copy of this file.

As a program: `python witness.py LABEL SECONDS`.
"""

import fcntl
import json
import os
import subprocess
import sys
import time
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import otp
from otp.core.system.descriptors import close_inherited

VERSION = 1


class Start(NamedTuple):
    """One start of a singleton or key. `at` is `time.monotonic()`."""

    label: str
    node: str
    pid: int
    fence: int
    at: float
    overlaps: bool


def record_start(label: str) -> int:
    """Takes the lock of a label, and records the start. Returns the descriptor of the lock."""
    folder = Path(os.environ["WITNESS_DIR"])
    lock = os.open(folder / f"{label}.lock", os.O_CREAT | os.O_RDWR, 0o666)
    overlaps = False
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        overlaps = True
    fence = int(os.environ.get("OTP_FENCE", "0"))
    start = Start(label, os.environ["NAME"], os.getpid(), fence, time.monotonic(), overlaps)
    with (folder / "starts").open("a") as file:
        file.write(json.dumps(start) + "\n")
    return lock


def read_starts(folder: Path) -> list[Start]:
    """Returns all starts, the oldest first."""
    file = folder / "starts"
    if not file.exists():
        return []
    *complete_lines, _ = file.read_text().split("\n")
    return [Start(*json.loads(line)) for line in complete_lines]


def violations(starts: list[Start]) -> list[str]:
    """Returns the overlaps, and the fences that have shrunk or have not grown with a move."""
    found = [f"overlap: {start}" for start in starts if start.overlaps]
    for label in sorted({start.label for start in starts}):
        for old, new in pairwise(start for start in starts if start.label == label):
            if new.fence < old.fence or (new.fence == old.fence and new.node != old.node):
                found.append(f"the fence did not grow: {old}, then {new}")
    return found


class Witness(otp.Actor):
    """Without a label, it uses its key. It fails to start while the file `broken-NODE` exists."""

    def __init__(self, label: str = "") -> None:
        if Path(os.environ["WITNESS_DIR"], f"broken-{os.environ['NAME']}").exists():
            raise RuntimeError("broken on this node")
        record_start(label or str(self.otp.key))
        self.total = 0

    def node(self) -> str:
        return os.environ["NAME"]

    def pid(self) -> int:
        return os.getpid()

    def version(self) -> int:
        return VERSION

    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


if __name__ == "__main__":
    # The kill must also reach a daemon that closes its descriptors, and its subprocesses.
    close_inherited()
    subprocess.run(["sleep", sys.argv[2]], pass_fds=[record_start(sys.argv[1])], check=True)
