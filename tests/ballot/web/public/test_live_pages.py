"""Pages that change with their election, in a real browser, while their site has problems.

Skipped without Chromium or Playwright.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING

import pytest

from ballot.report.html import Site
from ballot.web.base import TEMPLATES
from otp.testing import eventually
from tests.support.browser import SECONDS_MAX, TIMEOUTS_ON_DEMAND, expect
from tests.support.silent_proxy import silent_proxy

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page, Route

URL = "http://ballot.test/"
FAST_TIMERS = """
const start = setTimeout, repeat = setInterval;
window.delays = [];
window.setTimeout = (action, ms) => { delays.push(ms); return start(action, 0); };
window.setInterval = (action) => repeat(action, 20);
Math.random = () => 1;
performance.now = () => 0;
"""
HIDE = """hidden => {
  Object.defineProperty(document, "hidden", {value: hidden, configurable: true});
  document.dispatchEvent(new Event("visibilitychange"));
}"""


class FakeSite:
    """Its feed and its page answer with these statuses, and then with 200."""

    def __init__(
        self, browser: Browser, *, feed: Iterable[int] = (), page: Iterable[int] = ()
    ) -> None:
        self.page: Page = browser.new_page()
        self.statuses, self.page_statuses = [*feed], [*page]
        self.asked: list[str] = []
        self.is_silent = False
        self.unanswered: list[str] = []
        self.page.add_init_script(FAST_TIMERS)
        self.page.add_init_script(TIMEOUTS_ON_DEMAND)
        self.page.route("**/*", self._answer)
        self.page.goto(URL)

    def _answer(self, route: Route) -> None:
        url = route.request.url
        if self.is_silent:
            self.unanswered.append(url)
            return
        if "/api/events" not in url:
            site = Site("MI", after="run-1")
            text = f"{len(self.asked)} connections"
            body = TEMPLATES.fill("message.html", site=site, title="A page", text=text)
            status = self.page_statuses.pop(0) if self.page_statuses else 200
            route.fulfill(status=status, body=body, content_type="text/html")
            return
        self.asked.append(url.partition("after=")[2])
        if self.statuses:
            route.fulfill(status=self.statuses.pop(0), body="Sorry", content_type="text/html")
        else:  # the browser itself reconnects after `retry`
            event = "retry: 99999999\nid: run-7\nevent: restart\ndata: {}\n\n"
            route.fulfill(body=event, content_type="text/event-stream")


@pytest.mark.long
def test_a_page_reconnects_after_each_error_with_a_growing_delay(browser: Browser) -> None:
    site = FakeSite(browser, feed=[502, 503, 502, 503, 502, 503, 502])
    site.page.get_by_text("8 connections").wait_for()
    assert site.asked == ["run-1"] * 8
    delays = [ms for ms in site.page.evaluate("delays") if ms > 500]
    assert delays == [2000, 4000, 8000, 16000, 32000, 60000, 60000]
    site.page.close()


@pytest.mark.long
def test_only_a_connection_that_has_lasted_resets_the_delay(browser: Browser) -> None:
    site = FakeSite(browser, feed=[502, 502])
    site.page.get_by_text("3 connections").wait_for()
    site.page.wait_for_function("() => last === 'run-7'")
    assert site.page.evaluate("delay") == 8000

    delay = site.page.evaluate("""() => {
      changes.dispatchEvent(new Event("open"));
      performance.now = () => STABLE_MS;
      changes.dispatchEvent(new Event("error"));
      return delay;
    }""")
    assert delay == 2000
    site.page.close()


@pytest.mark.long
def test_a_page_that_could_not_be_loaded_is_loaded_later(browser: Browser) -> None:
    site = FakeSite(browser, page=[200, 502, 503])
    site.page.get_by_text("1 connections").wait_for()
    assert site.page_statuses == []
    site.page.close()


@pytest.mark.long
def test_a_hidden_page_leaves_its_connection_to_others(browser: Browser) -> None:
    site = FakeSite(browser)
    site.page.get_by_text("1 connections").wait_for()
    site.page.evaluate(HIDE, True)
    assert site.page.evaluate("changes.readyState") == 2  # closed
    assert site.asked == ["run-1"]
    site.page.evaluate(HIDE, False)
    site.page.get_by_text("2 connections").wait_for()
    assert site.asked == ["run-1", "run-7"]
    site.page.close()


# ---------------------------------------------------------------- behind a proxy that goes silent

CLOCK_ON_DEMAND = """
const repeat = setInterval;
window.setInterval = (action) => repeat(action, 20);
window.now = 0;
performance.now = () => now;
"""


class ChangingSite(BaseHTTPRequestHandler):
    """Its page shows `server.text`. Each stream but the first tells the page to load again."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200)
        if "/api/events" not in self.path:
            site = Site("MI", after="run-1")
            page = TEMPLATES.fill("message.html", site=site, title="A page", text=self.server.text)
            self.send_header("content-type", "text/html")
            self.send_header("content-length", str(len(page.encode())))
            self.end_headers()
            self.wfile.write(page.encode())
            return

        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        self.server.streams += 1
        if self.server.streams > 1:
            self.wfile.write(b"id: run-7\nevent: restart\ndata: {}\n\n")
        self.close_connection = True
        self.rfile.read()

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def server() -> Iterator[ThreadingHTTPServer]:
    with ThreadingHTTPServer(("127.0.0.1", 0), ChangingSite) as server:
        server.text = "old news"
        server.streams = 0
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.long
def test_a_page_replaces_a_stream_that_has_gone_silent(browser: Browser, server) -> None:
    with silent_proxy(server.server_port) as proxy, browser.new_page() as page:
        page.add_init_script(CLOCK_ON_DEMAND)
        page.goto(f"http://{proxy.address}/")
        eventually(lambda: page.evaluate("changes.readyState") == 1, within=SECONDS_MAX)
        assert proxy.silence(b"/api/events")
        server.text = "fresh news"

        page.evaluate("now = 30000")

        page.get_by_text("fresh news").wait_for()
        assert server.streams == 2


@pytest.mark.long
def test_a_page_says_so_while_its_requests_get_no_answer(browser: Browser) -> None:
    def asks_again() -> bool:
        limits.update(page.evaluate("timeOut()" if URL in site.unanswered else "refresh(), []"))
        return site.unanswered.count(URL) > 1

    limits: set[int] = set()
    site = FakeSite(browser)
    page = site.page
    page.get_by_text("1 connections").wait_for()
    site.is_silent = True

    page.evaluate("say(''); connect(); performance.now = () => 30000; 0")
    expect(page.locator("#connection")).not_to_be_empty()

    eventually(asks_again, within=SECONDS_MAX)
    assert limits == {60_000}
    page.close()
