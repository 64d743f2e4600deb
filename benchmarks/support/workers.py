"""The worker of the benchmarks, and a limit for their number."""

from __future__ import annotations

import os
import resource
from typing import Final

import otp

DESCRIPTORS_PER_WORKER: Final = 4  # of the node, while the worker starts
BYTES_PER_WORKER: Final = 3 << 20  # a little more than an idle worker needs


class GetPid(otp.Request[int], frozen=True):
    """Returns the worker's pid."""


class Worker(otp.GenServer):
    """Replies with its pid."""

    def handle_call(self, request: GetPid, sender: otp.From[int]) -> int:
        return os.getpid()


def affordable(workers: int) -> int:
    """Reduces a number of workers to what memory and open files of this machine allow."""
    memory = os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    return min(workers, memory // 2 // BYTES_PER_WORKER, descriptors // DESCRIPTORS_PER_WORKER)
