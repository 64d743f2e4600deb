"""The durable actor of the benchmark. Its nodes import only this module."""

from __future__ import annotations

import random
from typing import Final

from benchmarks.durable.account import Account

NOTE: Final = random.Random(0).randbytes(50).hex()  # Redis would compress a repeated letter


class NotedAccount(Account):
    """An account whose state has about 120 bytes."""

    note: str = NOTE
