"""A site that logs each request, and visitors who keep it busy during an upgrade."""

from __future__ import annotations

import http.client
import itertools
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager

from otp.testing import eventually

SECONDS_MAX = 120
VISITORS = 3
PAUSE_SECONDS = 0.01
"""Between the requests of one visitor. It leaves CPU time for the upgrade."""
FURTHER_REQUESTS = 50
SITE = """\
import os

def application(environ, start_response):
    path = environ["PATH_INFO"].encode()
    if path != b"/health":
        os.write(1, path + b"\\n;")  # so a line is unfinished whenever the logger changes
    start_response("200 OK", [])
    return [path]
"""


class Visitors:
    """Numbers its requests, and never repeats one."""

    def __init__(self, port: int) -> None:
        self.answered: list[str] = []
        self.failed: list[str] = []
        self._port = port
        self._numbers = itertools.count()

    def visit_until(self, end: threading.Event) -> None:
        while not end.wait(PAUSE_SECONDS):
            path = f"/{next(self._numbers)}"
            try:
                answer = self._get(path)
            except (OSError, http.client.HTTPException) as error:
                self.failed.append(f"{path}: {error!r}")
                continue
            if answer == (200, path):
                self.answered.append(path)
            else:
                self.failed.append(f"{path}: {answer}")

    def _get(self, path: str) -> tuple[int, str]:
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=SECONDS_MAX)
        with closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def wait_for_further_answers(self) -> None:
        wanted = len(self.answered) + FURTHER_REQUESTS
        eventually(lambda: len(self.answered) >= wanted or self.failed, within=SECONDS_MAX)

    def check_log(self, output: str) -> None:
        """Checks that the site's `otp logs --json` has each byte of each request, once."""
        entries = map(json.loads, output.splitlines())
        text = "".join(entry["line"] for entry in entries if entry["stream"] == "stdout")
        *paths, rest = text.split(";")
        differing = sorted(set(paths) ^ set(self.answered))
        assert not differing, f"lost or damaged in the log: {differing}"
        assert len(paths) == len(self.answered), "the log repeats requests"
        assert not rest, f"the log ends with {rest!r}"


@contextmanager
def under_load(port: int) -> Iterator[Visitors]:
    """Sends requests from before the block until after it, and checks that none has failed."""
    visitors = Visitors(port)
    end = threading.Event()
    threads = [threading.Thread(target=visitors.visit_until, args=[end]) for _ in range(VISITORS)]
    for thread in threads:
        thread.start()
    try:
        visitors.wait_for_further_answers()
        yield visitors
        visitors.wait_for_further_answers()
    finally:
        end.set()
        for thread in threads:
            thread.join()
    assert not visitors.failed, f"failed requests: {visitors.failed}"
