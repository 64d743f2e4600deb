"""Results with very many figures: the site passes them on, and still answers all others at once."""

from __future__ import annotations

import asyncio
import json
import socket
import sys
import threading
from collections import Counter
from collections.abc import Callable
from types import FrameType

import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

from typing import Any

from ballot.web.audit.audited_log import LogCopy
from ballot.web.audit.signatures import hash_of
from ballot.web.base import jobs
from ballot.web.base.api_types import Count
from ballot.web.results.count_job import Counted, counted
from ballot.web.results.export_job import ballot_file
from tests.ballot.report import results
from tests.ballot.samples import definition
from tests.ballot.web.sites import SECONDS_MAX, StillReader, get, known, running

DEFINITION, RESULT = results.runoff()
BOARD, OTHER, OPEN = "lake/board", "lake/other", "lake/vote"
JSON_BYTES, TABLE_BYTES, PAGE_CHARS = 16_000_000, 2_000_000, 300_000
"""As of a result with 1,000 candidates."""
STEP_CALLS_MAX, STEP_BYTES_MAX = 25_000, 1 << 20
"""How much the site may do before it looks for other requests."""


class Process:
    """Answers instead of the process that counts, with a large result."""

    def __init__(self, reader: StillReader) -> None:
        self.reader = reader
        self.tasks: list[str] = []
        """The name of each file, or "count"."""
        self.files_may_end = threading.Event()

    async def run(self, _: object, copy: LogCopy, job: Any, *arguments: Any, kind: str) -> Any:
        if job is ballot_file:
            self.tasks.append(arguments[0])
            await asyncio.to_thread(self.files_may_end.wait, SECONDS_MAX)
            return arguments[0].encode()
        self.tasks.append("count")
        return await asyncio.to_thread(self._counted, copy)

    def _counted(self, copy: LogCopy) -> Counted:
        count = Count("MI", copy.node, 1, "", hash_of(RESULT), 0)
        status = self.reader.known(copy.key).stats.status
        made = counted(copy.key, status, count, DEFINITION, RESULT)
        first, *others = made.pages.parts
        pages = replace(made.pages, parts=(first + "x" * PAGE_CHARS, *others))
        head, field, _ = made.answer.partition(b'"result":')
        answer = b'%b%b{"notes":"%b"}}' % (head, field, b"x" * JSON_BYTES)
        return replace(made, answer=answer, table=b"x" * TABLE_BYTES, pages=pages)


@pytest.fixture
def process(monkeypatch: pytest.MonkeyPatch, reader: StillReader) -> Process:
    process = Process(reader)
    monkeypatch.setattr(jobs, "run", process.run)
    return process


@pytest.fixture
def count_steps(monkeypatch: pytest.MonkeyPatch) -> Callable[[], list[Counter[str]]]:
    """Starts to count the calls of each step of the event loop, and the bytes that it writes."""
    found: list[Counter[str]] = []
    run = asyncio.Handle._run

    def note(frame: FrameType, event: str, _: object) -> None:
        found[-1]["calls"] += event in ("call", "c_call")
        if event == "call" and frame.f_code.co_qualname == "_SelectorSocketTransport.write":
            found[-1]["bytes"] += len(frame.f_locals["data"])

    def run_and_count(handle: asyncio.Handle) -> None:
        found.append(Counter())
        sys.setprofile(note)
        try:
            run(handle)
        finally:
            sys.setprofile(None)

    def start() -> list[Counter[str]]:
        monkeypatch.setattr(asyncio.Handle, "_run", run_and_count)
        return found

    return start


@pytest.fixture
def reader() -> StillReader:
    vote = definition("motion", roll="codes")
    return StillReader(
        [known(BOARD, DEFINITION), known(OTHER, DEFINITION), known(OPEN, vote, "open")]
    )


def read_again_and_again(port: int, path: str, stop: threading.Event, found: list[int]) -> None:
    """Reads answers without keeping them. `found` gets their sizes."""
    while not stop.is_set():
        with socket.create_connection(("127.0.0.1", port), SECONDS_MAX) as connection:
            connection.sendall(f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
            size = 0
            while part := connection.recv(1 << 20):
                size += len(part)
            found.append(size)


def test_ballot_pages_do_not_wait_while_others_read_a_result_with_1000_candidates(
    process: Process, reader: StillReader, count_steps: Callable[[], list[Counter[str]]]
) -> None:
    paths = (f"/elections/{BOARD}", f"/api/elections/{BOARD}/results", f"/elections/{BOARD}/frame")
    sizes: dict[str, list[int]] = {path: [] for path in paths}
    stop = threading.Event()
    with running(reader) as port:
        for path in (f"/vote/{OPEN}", f"/elections/{OTHER}", f"/elections/{OTHER}/frame"):
            assert get(port, path)[0] == 200  # the first pages read all templates
        steps = count_steps()
        threads = [
            threading.Thread(target=read_again_and_again, args=(port, path, stop, found))
            for path, found in sizes.items()
        ]
        for thread in threads:
            thread.start()
        try:
            while not all(len(found) > 1 for found in sizes.values()):
                assert get(port, f"/vote/{OPEN}")[0] == 200
                reader.feed.publish("election", reader.elections()[0].info())
        finally:
            stop.set()
            for thread in threads:
                thread.join()
    assert 0 < max(step["calls"] for step in steps) < STEP_CALLS_MAX
    assert 0 < max(step["bytes"] for step in steps) < STEP_BYTES_MAX
    assert sizes[paths[0]][0] > PAGE_CHARS and sizes[paths[1]][0] > JSON_BYTES
    assert len(process.tasks) == 2  # also after new events


@pytest.mark.long
def test_a_page_has_the_last_event_although_it_is_not_made_again(
    process: Process, reader: StillReader
) -> None:
    with running(reader) as port:
        for _ in range(2):
            reader.feed.publish("election", 1)
            assert f'data-after="{reader.feed.last_id}"' in get(port, f"/elections/{BOARD}")[1]
        reader.known(BOARD).stats = replace(reader.known(BOARD).stats, status="certified")
        assert "Final result" in get(port, f"/elections/{BOARD}")[1]
    assert len(process.tasks) == 2


@pytest.mark.long
def test_equal_files_are_made_once_and_results_do_not_wait_for_them(
    process: Process, reader: StillReader
) -> None:
    answers: list[tuple[int, str]] = []
    with running(reader) as port:

        def fetch(path: str) -> Callable[[], None]:
            return lambda: answers.append(get(port, f"/api/elections/{BOARD}/{path}"))

        paths = ["ballots.csv"] * 3 + ["ballots.blt"]
        threads = [threading.Thread(target=fetch(path)) for path in paths]
        for thread in threads:
            thread.start()
        assert get(port, f"/api/elections/{OTHER}/results.csv")[0] == 200
        process.files_may_end.set()
        for thread in threads:
            thread.join()
        assert get(port, f"/api/elections/{BOARD}/ballots.csv") == (200, "ballots.csv")
    assert sorted(answers) == [(200, "ballots.blt"), *[(200, "ballots.csv")] * 3]
    files = [task for task in process.tasks if task != "count"]
    assert sorted(files) == ["ballots.blt", "ballots.csv"]


@pytest.mark.long
def test_a_large_answer_has_an_etag(process: Process, reader: StillReader) -> None:
    path = f"/api/elections/{BOARD}/results"
    with running(reader) as port:
        with socket.create_connection(("127.0.0.1", port), SECONDS_MAX) as connection:
            connection.sendall(f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
            head, _, body = connection.makefile("rb").read().partition(b"\r\n\r\n")
        assert json.loads(body)["count"]["community"] == "MI"
        tag = next(line for line in head.split(b"\r\n") if line.startswith(b"etag: "))
        assert get(port, path, if_none_match=tag[6:].decode()) == (304, "")
