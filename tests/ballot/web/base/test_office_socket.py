"""Requests that a site passes to the process with its officers' pages, also if it is not there."""

from __future__ import annotations

import asyncio
import hashlib
import os
from contextlib import asynccontextmanager, closing
from tempfile import TemporaryDirectory

import psutil
import pytest
from msgspec.structs import replace

import otp

pytest.importorskip("litestar")

from ballot.office.mail import link_again
from ballot.web.base import office_process
from ballot.web.base.office_process import OfficeProcess
from ballot.web.base.office_socket import PIECE_BYTES_MAX, Settings, accept_streams, serve_request
from ballot.web.base.site_node import SiteNode
from otp.testing import eventually
from tests.system.help import assert_gone

LARGE = bytes(range(256)) * 4096 * 2
"""More than a socket holds."""
SETTINGS = Settings(community="CA", sockets="", disk_dir="", token_file="", sites={})
POST = {
    "type": "http",
    "method": "POST",
    "scheme": "http",
    "path": "/office/restore",
    "raw_path": b"/office/restore",
    "query_string": b"",
    "headers": [(b"host", b"127.0.0.1")],
    "client": ("127.0.0.1", 5),
    "server": ("127.0.0.1", 80),
    "extensions": {"connection": object()},
}


class Browser:
    """Sends a body in pieces, and keeps the answer."""

    def __init__(self, body=b"", *, leaves=False):
        self.pieces = [body[n : n + 100_000] for n in range(0, max(1, len(body)), 100_000)]
        self.leaves, self.answer, self.largest = leaves, b"", 0
        self.start = None

    async def receive(self):
        if self.pieces:
            body = self.pieces.pop(0)
            return {"type": "http.request", "body": body, "more_body": bool(self.pieces)}
        if not self.leaves:
            await asyncio.Event().wait()
        return {"type": "http.disconnect"}

    async def send(self, message):
        if message["type"] == "http.response.start":
            self.start = message
        else:
            self.answer += message["body"]
            self.largest = max(self.largest, len(message["body"]))


@asynccontextmanager
async def office_with(handle):
    """The site's side of a process that handles its streams so."""
    with TemporaryDirectory(prefix="ballot-") as folder:  # its path is short enough for a socket
        office = OfficeProcess(SETTINGS)
        office._socket = f"{folder}/office.sock"
        with closing(await accept_streams(office._socket, handle)):
            yield office


def ask(page, browser):
    """Sends a request through a site to an application that runs like the officers' process."""

    async def run():
        async def handle(stream):
            await serve_request(page, await stream.read(), stream)

        async with office_with(handle) as office:
            async with asyncio.timeout(30):
                await office.before(None)(POST, browser.receive, browser.send)

    asyncio.run(run())
    return browser


async def echo(scope, receive, send):
    """Returns the body in one piece."""
    assert (scope["path"], scope["headers"]) == (POST["path"], ((b"host", b"127.0.0.1"),))
    body, more = b"", True
    while more:
        message = await receive()
        body, more = body + message["body"], message["more_body"]
    await send({"type": "http.response.start", "status": 201, "headers": [(b"x", b"y")]})
    await send({"type": "http.response.body", "body": body})


async def refuse(scope, receive, send):
    """Answers without the body."""
    await send({"type": "http.response.start", "status": 303, "headers": []})
    await send({"type": "http.response.body", "body": b""})


@pytest.mark.long
def test_large_files_travel_in_pieces_so_that_ballots_do_not_wait():
    browser = ask(echo, Browser(LARGE))
    assert (browser.start["status"], browser.start["headers"]) == (201, [(b"x", b"y")])
    assert hashlib.sha256(browser.answer).digest() == hashlib.sha256(LARGE).digest()
    assert browser.largest == PIECE_BYTES_MAX


def test_a_page_can_refuse_a_file_that_it_has_not_read():
    browser = ask(refuse, Browser(LARGE))
    assert browser.start["status"] == 303 and browser.pieces


def test_a_browser_that_leaves_ends_its_request():
    gone = []

    async def wait(scope, receive, send):
        while (message := await receive())["type"] == "http.request":
            pass
        gone.append(message["type"])

    ask(wait, Browser(leaves=True))
    assert gone == ["http.disconnect"]


@pytest.mark.parametrize(
    ("limit", "text"),
    [("START_SECONDS_MAX", "not responding"), ("REQUESTS_MAX", "too many requests")],
)
def test_without_the_process_officers_get_a_clear_answer(monkeypatch, limit, text):
    monkeypatch.setattr(office_process, limit, 0)
    browser = ask(refuse, Browser())
    assert browser.start["status"] == 503 and text in browser.answer.decode()


class Silent(Browser):
    """Sends its body without the end."""

    async def receive(self):
        return {**await super().receive(), "more_body": True}


def while_others_wait(others, address):
    """Sends requests that never end, and then an officer's. Returns the status that she gets."""

    async def page(scope, receive, send):
        if scope["method"] == "POST":
            await asyncio.Event().wait()
        await refuse(scope, receive, send)

    async def run():
        async def handle(stream):
            await serve_request(page, await stream.read(), stream)

        async with office_with(handle) as office:
            site, officer = office.before(None), Browser()
            tasks = [asyncio.create_task(site(POST, each.receive, each.send)) for each in others]
            scope = {**POST, "method": "GET", "headers": [(b"x-forwarded-for", address)]}
            async with asyncio.timeout(30):  # a task begins after all earlier ones
                await asyncio.create_task(site(scope, officer.receive, officer.send))
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        assert not office._running
        return officer.start["status"]

    return asyncio.run(run())


@pytest.mark.parametrize("sent", [b"", b"token=" * 10_000], ids=["nothing", "a part"])
def test_forms_that_never_end_keep_no_officer_out(sent):
    silent = [Silent(sent) for _ in range(2 * office_process.REQUESTS_MAX)]
    assert while_others_wait(silent, b"127.0.0.1") == 303


@pytest.mark.long
@pytest.mark.parametrize(("address", "status"), [(b"192.0.2.7", 303), (b"127.0.0.1", 503)])
def test_one_visitor_cannot_take_all_places(address, status):
    slow = [Browser() for _ in range(office_process.REQUESTS_MAX)]
    assert while_others_wait(slow, address) == status


def test_requests_for_links_reach_the_process_and_cost_the_ballot_page_nothing(monkeypatch):
    monkeypatch.setattr(link_again, "WAIT_SECONDS", 0)
    got = []

    async def run():
        arrived = asyncio.Event()

        async def handle(stream):
            got.append(await stream.read())
            arrived.set()

        async with office_with(handle) as office:
            for address in ("Ann@Lake.example", "bo@lake.example"):
                office.link_requests.add("lake/board", address)
            async with asyncio.timeout(30):
                await arrived.wait()

    asyncio.run(run())
    (asked,) = got
    assert asked.links == {("lake/board", f"{who}@lake.example") for who in ("ann", "bo")}


def test_a_request_that_a_killed_process_has_not_taken_reaches_the_next_one():
    async def handle(stream):
        await serve_request(refuse, await stream.read(), stream)

    async def run(browser):
        async with office_with(handle) as office, asyncio.timeout(30):
            os.unlink(office._socket)
            killed = await asyncio.start_unix_server(
                lambda *ends: waiting.put_nowait(ends[1]), office._socket
            )
            asking = asyncio.create_task(office.before(None)(POST, browser.receive, browser.send))
            connection = await waiting.get()
            killed.close()
            connection.close()
            with closing(await accept_streams(office._socket, handle)):
                await asking
        return browser.start["status"]

    waiting = asyncio.Queue()
    assert asyncio.run(run(Browser())) == 303


def test_a_request_that_the_process_drops_is_answered():
    async def crash(scope, receive, send):
        raise OSError

    browser = ask(crash, Browser())
    assert browser.start["status"] == 503

    async def stop(scope, receive, send):
        await send({"type": "http.response.start", "status": 200, "headers": []})

    browser = ask(stop, Browser())
    assert browser.start["status"] == 200 and browser.answer == b""


@pytest.mark.long
def test_the_node_replaces_an_officers_process_that_hangs(tmp_path, monkeypatch):
    monkeypatch.setattr(office_process, "SILENT_SECONDS_MAX", 3.0)
    monkeypatch.setattr(office_process, "NODE", site_node := SiteNode())
    (sockets := tmp_path / "sockets").mkdir()
    folder = str(tmp_path)
    settings = replace(SETTINGS, sockets=str(sockets), disk_dir=folder, token_file=folder)
    office = OfficeProcess(settings)

    def running():
        rows = site_node.running().processes()
        return next((r.pid for r in rows if r.path.endswith("/pages") and r.state == "running"), 0)

    try:
        office._start()
        frozen = eventually(running, within=60)
        with site_node.running().expect(otp.ChildExited, timeout=60) as exited:
            psutil.Process(frozen).suspend()
        assert exited.report.pid == frozen and "no heartbeat" in exited.report.reason.text
        eventually(lambda: running() not in (0, frozen), within=60)
        assert_gone([frozen])
    finally:
        site_node.stop()
