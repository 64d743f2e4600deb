"""Rewrites the file of a copy after an erasure, since its free pages still have the old rows."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from otp.copies.store import Store, StoreError

MARKER_FILE = "rewritten"
"""Has the value of `Scrubber.position`. If it is lost, the file is just rewritten again.

A folder of 0.3.0 has the marker `scrubbed`, which does not count: erased values may remain."""
RETRY_SECONDS = 10.0


class Scrubber:
    """Removes the traces of erased keys from the file of one copy.

    `position` is the last erasure that this file is free of. `problem` delays the next one.
    """

    def __init__(self, store: Store, log: Callable[[str], None]) -> None:
        self._store = store
        self._log = log
        self._marker = Path(store.path, MARKER_FILE)
        self._retry_at = 0.0
        self.problem = ""
        self.position = 0
        with suppress(OSError, ValueError):
            self.position = int(self._marker.read_text())

    def follow(self, erased: int) -> None:
        """Rewrites the file, as soon as the log no longer has the entries before this erasure."""
        is_due = self.position < erased <= self._store.state().first.position
        if not is_due or time.monotonic() < self._retry_at:
            return
        try:
            self._store.rewrite()
            self._marker.write_text(str(erased))
        except (StoreError, OSError) as error:
            if not self.problem:
                self._log(f"erased keys are still in the file, and it will try again: {error}")
            self.problem = str(error)
            self._retry_at = time.monotonic() + RETRY_SECONDS
        else:
            self.problem = ""
            self.position = erased
