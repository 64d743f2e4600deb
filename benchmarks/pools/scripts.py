"""The text of each measured script. It has only what its pool needs, since imports count too."""

from __future__ import annotations

from textwrap import indent
from typing import Final, Literal

Interface = Literal["pool", "executor"]

STANDARD, OURS = "standard", "otp"
PEERS: Final = ("pebble", "loky", "mpire")

# With Python's default method, our pools get no context, so that their checks of the script count.
_CONTEXT = """\
import multiprocessing
context = multiprocessing.get_context(METHOD)
chosen = None if METHOD == "forkserver" else context
"""
HEADS: Final[dict[Interface, dict[str, str]]] = {
    "pool": {
        STANDARD: "new_pool = context.Pool",
        OURS: "import otp\ndef new_pool(count): return otp.ProcessPool(count, context=chosen)",
        "mpire": """\
import mpire
class new_pool(mpire.WorkerPool):
    def __init__(self, count): super().__init__(count, start_method=METHOD)
    def imap(self, function, items): return super().imap(function, items, chunk_size=1)""",
    },
    "executor": {
        STANDARD: """\
from concurrent.futures import ProcessPoolExecutor
def new_pool(count): return ProcessPoolExecutor(count, context)""",
        OURS: "import otp\ndef new_pool(count): return otp.ProcessPoolExecutor(count, chosen)",
        "pebble": """\
import pebble
class new_pool(pebble.ProcessPool):
    def __init__(self, count): super().__init__(count, context=context)
    def submit(self, function, *args): return self.schedule(function, args)
    def map(self, *args, **options): return super().map(*args, **options).result()""",
        "loky": """\
import loky
def new_pool(count): return loky.ProcessPoolExecutor(count, context=context)""",
    },
}
"""Defines `new_pool`, for each system that has this interface."""

_FUNCTIONS = """
class Point:
    def __init__(self, x): self.x, self.y = x, -x
def square(x): return x * x
def point(x): return Point(x)
def size(array): return array.nbytes
"""

CRASHES: Final = """\
import os, signal, time
import otp

def crash():
    os.kill(os.getpid(), signal.SIGKILL)

if __name__ == "__main__":
    with otp.ProcessPoolExecutor(1, fork=True) as executor:
        assert executor.submit(abs, -1).result() == 1
        for _ in range(6):
            time.sleep(0.2)  # the work that follows a start must not delay the crash
            began = time.perf_counter()
            assert executor.submit(crash).exception()
            assert executor.submit(abs, -1).result() == 1
            print(time.perf_counter() - began)
"""
"""Prints the seconds from each crash of the only worker to the next answer."""


def script(system: str, method: str, interface: Interface, work: str, pools: int) -> str:
    """Returns a script that does `work` with each of so many pools, one after the other."""
    return f"""\
METHOD = {method!r}
{_CONTEXT}{HEADS[interface][system]}
{_FUNCTIONS}
if __name__ == "__main__":
    for _ in range({pools}):
        with new_pool(4) as pool:
{indent(work, " " * 12)}
"""
