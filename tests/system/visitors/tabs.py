"""A member's ballot page in a real browser."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.browser import expect

if TYPE_CHECKING:
    from playwright.sync_api import Page

SKIP_PAUSE = "document.getAnimations().forEach(each => each.finish())"


def load(page: Page, url: str) -> None:
    """Opens the link of a member."""
    if page.url.startswith("http"):  # a link with another code alone would load nothing
        page.goto("about:blank")
    page.goto(url)
    expect(page.locator("form.ballot")).to_have_count(1)


def skip_pause(page: Page) -> None:
    """Ends the second in which new buttons ignore taps."""
    page.evaluate(SKIP_PAUSE)


def step(page: Page, button: str, heading: str) -> None:
    """Presses a button, and waits for the heading of the next step."""
    skip_pause(page)
    page.get_by_role("button", name=button).click()
    expect(page.get_by_role("heading", name=heading).first).to_be_visible()
