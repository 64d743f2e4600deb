"""The ballot page has the member's local time, one warning, and scores with their scale."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from ballot.election.messages import CandidateChanges
from ballot.web.voting import voter_texts as texts
from tests.ballot.samples import definition
from tests.ballot.web import sites
from tests.ballot.web.voting import test_ballot_page, test_secret_page
from tests.ballot.web.voting.test_ballot_page import ADDRESS, CODE, Answers, known
from tests.support.browser import expect, firefox

pytestmark = pytest.mark.long

CLOSES = int(datetime(2037, 7, 1, 16, tzinfo=UTC).timestamp()) * 1000


@pytest.fixture(scope="module")
def address():
    """A real site, with its content security policy."""
    sealed = replace(definition("irv", roll="codes"), closes=CLOSES, time_zone="Europe/Berlin")
    reader = sites.StillReader([sites.known("club/board", sealed, "open", closes=CLOSES)])
    with sites.running(reader) as port:
        yield f"http://127.0.0.1:{port}/vote/club/board"


@pytest.mark.parametrize(
    ("zone", "parts"),
    [
        ("Asia/Tokyo", ["2 July 2037", "01:00"]),
        ("Africa/Lagos", ["17:00"]),  # the same as Berlin only in winter
        ("Europe/Paris", []),
    ],
)
def test_the_local_time_is_added_if_it_differs(browser, address, zone, parts):
    with browser.new_page(timezone_id=zone) as tab:
        tab.goto(address)
        line = tab.locator(".local-time")
        assert line.is_visible() == bool(parts)
        assert all(part in line.inner_text() for part in parts)


@pytest.mark.very_long
def test_firefox_adds_the_local_time(address, monkeypatch):
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    with firefox() as driver:
        monkeypatch.undo()
        driver.navigate(address)
        assert "01:00" in driver.find_element("css selector", ".local-time").text


@pytest.mark.parametrize("is_secret", [False, True])
def test_who_can_read_stands_once_above_the_questions(browser, is_secret):
    with browser.new_page() as tab:
        tab.route("**/*", test_secret_page.Site() if is_secret else Answers())
        tab.goto(f"{ADDRESS}#{CODE}")
        above, below = tab.inner_text("body").split(texts.CHECK)
    warning = texts.SECRET if is_secret else texts.NOT_SECRET
    assert (above.count(warning), below.count(warning)) == (1, 0)


@pytest.mark.parametrize("is_secret", [False, True])
def test_the_check_has_the_score_of_everyone_who_stands(browser, monkeypatch, is_secret):
    gone, *others, best = known("a", "star").sealed.contest.candidates

    def question(*arguments):
        found = known(*arguments)
        found.stats = replace(found.stats, candidates=CandidateChanges(withdrawn=(gone.id,)))
        return found

    for module in (test_ballot_page, test_secret_page):
        monkeypatch.setattr(module, "known", question)
    site = test_secret_page.Site() if is_secret else Answers()
    site.method = "star"
    with browser.new_page() as tab:
        tab.route("**/*", site)
        tab.goto(f"{ADDRESS}#{CODE}")
        tab.check(f'[name="q1.{best.id}"][value="4"]')
        tab.click("[value=check]")
        expect(tab.locator(".scored strong")).to_have_text(["4 of 5", *["0 of 5"] * len(others)])
        expect(tab.locator(".scored span")).to_have_text([each.name for each in (best, *others)])
        expect(tab.locator("section.question").last).to_contain_text(texts.BLANK_HERE)
