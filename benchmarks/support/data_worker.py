"""A worker whose module imports large libraries."""

from __future__ import annotations

import os

import numpy as np
import pandas as pd

import otp
from benchmarks.support.workers import GetPid


class DataWorker(otp.GenServer):
    """Replies with its pid, and has a table in memory."""

    def __init__(self) -> None:
        self.table = pd.DataFrame({"n": np.arange(1_000)})

    def handle_call(self, request: GetPid, sender: otp.From[int]) -> int:
        return os.getpid()
