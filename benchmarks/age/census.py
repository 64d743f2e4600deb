"""Makes a Python process count its live objects when it gets a signal.

The benchmark copies this file to `sitecustomize.py`, so every process of a node has it without
knowing. Forks inherit the handler. It imports nothing of `otp` or of the benchmarks.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
from typing import Any

SIGNAL = signal.SIGWINCH
"""A process without the handler ignores this one."""
FOLDER_VARIABLE = "AGE_CENSUS_FOLDER"
"""Each process writes its count to a file in this folder, whose name is its pid."""


def _count(number: int, frame: object) -> None:
    _hide_from_node()
    # This cache keeps the names of attributes alive, even those that were made for one lookup.
    (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
    gc.collect()
    # Unlike `gc.get_objects`, this includes texts, numbers, and structs with `gc=False`.
    objects = sys.getallocatedblocks()

    path = os.path.join(os.environ[FOLDER_VARIABLE], str(os.getpid()))
    with open(f"{path}.new", "wb") as file:
        file.write(b"%d" % objects)
    os.replace(f"{path}.new", path)


def _hide_from_node() -> None:
    """A node stops at any signal that has a handler. It reads the number only after this call."""
    module = sys.modules.get("otp.node.node")
    if module is None or hasattr(module.NodeProcess, "ignores_census"):
        return
    signalled_by = module.NodeProcess._signalled_by

    def without_census(node: Any, numbers: bytes) -> None:
        signalled_by(node, numbers.replace(bytes([SIGNAL]), b""))

    module.NodeProcess._signalled_by = without_census
    module.NodeProcess.ignores_census = True


if __name__ == "sitecustomize":
    signal.signal(SIGNAL, _count)
