"""Calls a singleton and some singleton keys through the Service, and notes when they answer."""

from __future__ import annotations

import fcntl
import http.client
import itertools
import json
import threading
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from otp.testing import eventually
from tests.kubernetes import figures
from tests.system.singletons import witness

SINGLE = "single"
"""The label of the plain singleton. Each other label is a key."""
PAUSE_SECONDS = 0.1
CALL_SECONDS = 6
"""A little more than a call's own timeout."""
RETURN_SECONDS_MAX = 120


def ask(port: int, path: str) -> Any:
    """Returns the answer of the shop's web server, or None."""
    web = http.client.HTTPConnection("127.0.0.1", port, timeout=CALL_SECONDS)
    with closing(web), suppress(OSError, http.client.HTTPException):
        web.request("GET", path)
        reply = web.getresponse()
        if reply.status == 200:
            return json.load(reply)
    return None


class Witnesses:
    def __init__(self, port: int, folder: Path) -> None:
        self._port = port
        self._folder = folder
        self._keys = (f"key{number}" for number in itertools.count())

    def holder(self, label: str = SINGLE) -> str:
        answer = partial(ask, self._port, f"/witness/{label}")
        return eventually(answer, within=RETURN_SECONDS_MAX, what=f"an answer of {label}")

    def starts(self) -> list[witness.Start]:
        return witness.read_starts(self._folder)

    def is_running(self, label: str) -> bool:
        """Asks the kernel. Call it only while the label cannot start, which would see the lock."""
        with (self._folder / f"{label}.lock").open() as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    def labels_on(self, pods: Iterable[str]) -> list[str]:
        """Returns the singleton, and a running key of each of these pods."""
        wanted = set(pods)
        keys: dict[str, str] = {}

        def try_another_key() -> bool:
            key = next(self._keys)
            keys[self.holder(key)] = key
            return wanted <= keys.keys()

        eventually(try_another_key, within=RETURN_SECONDS_MAX, what=f"a key on each of {wanted}")
        return [SINGLE, *(keys[pod] for pod in wanted)]

    @contextmanager
    def watching(self, labels: list[str]) -> Iterator[list[float]]:
        """Keeps calling them. After the block, the list has the pause before each new process."""
        answers: dict[str, list[float]] = {label: [] for label in labels}
        pauses: list[float] = []
        is_over = threading.Event()

        def keep_calling(label: str) -> None:
            while not is_over.wait(PAUSE_SECONDS):
                if ask(self._port, f"/witness/{label}"):
                    answers[label].append(time.monotonic())

        def await_answers() -> None:
            now = time.monotonic()
            eventually(
                lambda: all(times and times[-1] > now for times in answers.values()),
                within=RETURN_SECONDS_MAX,
                what=f"answers of {labels}",
            )

        with ThreadPoolExecutor(len(labels)) as threads:
            callers = [threads.submit(keep_calling, label) for label in labels]
            try:
                await_answers()
                yield pauses
                starts = self.starts()
                await_answers()
            finally:
                is_over.set()
        for caller in callers:
            caller.result()
        pauses += figures.pauses(starts, answers)
