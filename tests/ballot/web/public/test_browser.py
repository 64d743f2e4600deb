"""The pages in a real browser: wide and narrow, light and dark, printed, and without JavaScript.

Skipped without Chromium or Playwright.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

import pytest

from ballot.i18n.numbers import exact
from ballot.report.result_page import render
from tests.ballot.report import results
from tests.ballot.report.test_result_page import page_of
from tests.support.browser import DESKTOP, OVERFLOW, PHONE, check_page

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

Scheme = Literal["light", "dark"]
pytestmark = pytest.mark.long

ROWS = """Array.from(document.querySelectorAll("table tr"), row =>
    Array.from(row.cells, cell => cell.textContent.trim()))"""


def opened(browser: Browser, html: str, width: int, scheme: Scheme, **options: Any) -> Page:
    context = browser.new_context(
        viewport={"width": width, "height": 900}, color_scheme=scheme, **options
    )
    page = context.new_page()
    page.set_content(html)
    return page


@pytest.mark.parametrize(
    ("name", "width", "scheme"),
    [(name, *look) for look in ((PHONE, "light"), (DESKTOP, "dark")) for name in results.ELECTIONS],
)
@pytest.mark.sampled(3)
def test_axe_finds_no_violation_and_only_boxes_scroll_sideways(
    browser: Browser, name: str, width: int, scheme: Scheme
) -> None:
    page = opened(browser, render(page_of(name)), width, scheme)
    check_page(page)
    page.context.close()


@pytest.mark.parametrize("name", ["runoff", "many", "council"])
def test_the_tables_have_the_numbers_of_the_result(browser: Browser, name: str) -> None:
    shown = page_of(name)
    page = opened(browser, render(shown), DESKTOP, "light")
    figures: dict[tuple[str, str], str] = {}
    heads: list[str] = []
    for first, *cells in page.evaluate(ROWS):
        if first == "Candidate":
            heads = cells
        figures |= {(first, head): cell for head, cell in zip(heads, cells, strict=False)}
    names = {c.id: c.name for c in shown.definition.contest.candidates}
    for round_ in shown.result.rounds:
        for id, votes in round_.tally.items():
            cell = figures[names[id], f"Round {round_.round}"]
            assert cell.split()[0] == exact(votes) or not votes
    page.context.close()


def test_the_page_works_without_javascript_and_asks_for_no_other_file(browser: Browser) -> None:
    page = opened(browser, "", PHONE, "dark", java_script_enabled=False)
    html, requests = render(page_of("runoff")), list[str]()
    page.on("request", lambda request: requests.append(request.url))
    page.route("**/*", lambda route: route.fulfill(body=html, content_type="text/html"))
    page.goto("http://ballot.test/")
    assert page.get_by_role("heading", level=1).inner_text().endswith("B wins")
    page.locator("summary", has_text="First choices in each precinct").click()
    assert page.get_by_role("rowheader", name="Ward 30").is_visible()
    assert [url for url in requests if not url.startswith("data:")] == ["http://ballot.test/"]
    page.context.close()


@pytest.mark.parametrize("name", ["many", "hostile"])
def test_print_shows_folded_parts_and_cuts_nothing(browser: Browser, name: str) -> None:
    page = opened(browser, render(page_of(name)), 700, "dark")
    page.emulate_media(media="print")
    assert page.evaluate(OVERFLOW) == 0
    assert page.evaluate("getComputedStyle(document.body).backgroundColor") == "rgb(255, 255, 255)"
    hidden = "Array.from(document.querySelectorAll('td')).filter(c => !c.checkVisibility()).length"
    assert page.evaluate(hidden) == 0
    page.context.close()


def test_a_keyboard_reaches_the_content_and_each_box_that_scrolls(browser: Browser) -> None:
    page = opened(browser, render(page_of("many")), PHONE, "light")
    page.keyboard.press("Tab")
    assert page.evaluate("document.activeElement.textContent") == "Skip to content"
    page.keyboard.press("Tab")
    assert page.evaluate("document.activeElement.getAttribute('aria-label')")
    page.context.close()


def test_labels_of_the_diagram_do_not_overlap(browser: Browser) -> None:
    for name in ("runoff", "many", "council", "hostile"):
        for width in (PHONE, DESKTOP):
            page = opened(browser, render(page_of(name)), width, "light")
            assert page.evaluate(OVERLAPS) == [], f"{name} at {width}"
            page.context.close()


OVERLAPS = """(() => {
  const boxes = Array.from(document.querySelectorAll(".sankey text"))
    .map(t => [t.textContent, t.getBoundingClientRect()]).filter(([, b]) => b.width);
  const found = [];
  boxes.forEach(([a, p], i) => boxes.slice(i + 1).forEach(([b, q]) => {
    const wide = Math.min(p.right, q.right) - Math.max(p.left, q.left);
    const high = Math.min(p.bottom, q.bottom) - Math.max(p.top, q.top);
    if (wide > 1 && high > 3) found.push([a, b]);
  }));
  return found;
})()"""
