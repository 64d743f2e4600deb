"""Pages that change with their election, in a real browser, while their site has problems.

Skipped without Chromium or Playwright.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import pytest

from ballot.report.html import Site
from ballot.web.base import TEMPLATES

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page, Route

URL = "http://ballot.test/"
FAST_TIMERS = """
const start = setTimeout, repeat = setInterval;
window.delays = [];
window.setTimeout = (action, ms) => { delays.push(ms); return start(action, 0); };
window.setInterval = (action) => repeat(action, 20);
Math.random = () => 1;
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
        self.page.add_init_script(FAST_TIMERS)
        self.page.route("**/*", self._answer)
        self.page.goto(URL)

    def _answer(self, route: Route) -> None:
        url = route.request.url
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
