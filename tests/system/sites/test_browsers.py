"""A whole secret vote in each browser, from the invitation to `ballot verify --all`."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator

import pytest

from ballot.web.voting import voter_texts as texts
from otp.testing import eventually
from tests.support.browser import chromium, firefox
from tests.system.elections.clusters import (
    IN_MEMORY,
    SECONDS_MAX,
)
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, verify
from tests.system.visitors.pages import request
from tests.system.visitors.secret_votes import SecretVote
from tests.system.visitors.tabs import SKIP_PAUSE

pytestmark = [IN_MEMORY, pytest.mark.long]

QUESTIONS = {"title1": "A boat?", "title2": "Trip", "method2": "irv", "candidates2": "Lake\nTown"}
CHOICES = [("yes", "lake"), ("no", "town"), ("yes", "town"), ("yes", "town"), ("abstain", "lake")]
MEMBERS = "name,email\n" + "".join(f"Member {n},m{n}@x.example\n" for n in range(len(CHOICES)))


class Tab:
    """What a member does in a browser. Each browser has `load`, `run`, `back` and `_element`."""

    def all(self, selector: str, field: str = "innerText") -> list[str]:
        """Returns the text, or another field, of each element that is visible."""
        found = f"[...document.querySelectorAll({selector!r})]"
        return self.run(f"{found}.filter(e => e.checkVisibility()).map(e => e.{field})")

    def wait_for(self, selector: str, text: str = "") -> list[str]:
        """Returns the texts of the elements as soon as one is visible, and has this text."""
        try:
            return eventually(
                lambda: [each for each in self.all(selector) if text in each], within=SECONDS_MAX
            )
        except AssertionError as error:
            raise AssertionError(f"no {selector} {text} in {self.all('main')}") from error

    def open(self, url: str) -> None:
        self.load("about:blank")  # another text behind the "#" alone would load nothing
        self.load(url)

    def click(self, selector: str) -> None:
        self.wait_for(selector)
        self.run(SKIP_PAUSE)
        self._element(selector).click()


class ChromiumTab(Tab):
    def __init__(self, page) -> None:
        self.load, self.run, self.back = page.goto, page.evaluate, page.go_back
        self._element = page.locator

    def type(self, selector: str, text: str) -> None:
        self._element(selector).fill(text)


class FirefoxTab(Tab):
    def __init__(self, driver) -> None:
        self.load, self.back = driver.navigate, driver.go_back
        self.run = lambda expression: driver.execute_script(f"return {expression}")
        self._element = lambda selector: driver.find_element("css selector", selector)

    def type(self, selector: str, text: str) -> None:
        self._element(selector).send_keys(text)


@pytest.fixture(params=[pytest.param("Firefox", marks=pytest.mark.very_long), "Chromium"])
def tab(request) -> Iterator[Tab]:
    if request.param == "Firefox":
        with firefox() as driver:
            yield FirefoxTab(driver)
    else:
        with chromium() as browser:
            yield ChromiumTab(browser.new_page())


def invite(ida: Browser, path: str) -> list[str]:
    """Sends the invitations. Returns the first link of each, from the outbox."""
    sent = ida.invite(path)
    outbox = ida.send("/office/outbox", {"key": path.removeprefix("/office/")}).page
    mails = re.findall(r"<pre.*?>(.*?)</pre>", outbox, re.DOTALL)
    assert len(mails) == len(CHOICES), sent.text
    return [re.findall(r"http\S+#\S+", html.unescape(mail))[0] for mail in mails]


def vote(tab: Tab, link: str, answer: str, first: str) -> list[str]:
    """Casts a ballot, and returns its numbers."""
    tab.open(link)
    tab.click(f"input[name=q1][value={answer}]")
    tab.click(f"[data-key='2.{first}'] .pick")
    tab.click("button[value=check]")
    tab.click("button[value=cast]")
    tab.wait_for("h1", texts.IN_THE_BOX)
    return tab.all(".receipt code")


def test_a_whole_secret_vote(cluster, board, tab, tmp_path):
    ida, path = board.mia, board.vote("Summer", MEMBERS.encode(), secret="1", **QUESTIONS)
    key, sites = path.removeprefix("/office/"), cluster.sites.urls
    questions = (f"{key}-1", f"{key}-2")
    waits.keys_exchanged(cluster, questions)
    board.both(path, action="open")
    links = invite(ida, path)
    numbers = [vote(tab, link, *choice) for link, choice in zip(links, CHOICES, strict=True)]
    assert len({number for (number,) in numbers}) == len(CHOICES)
    code, look = links[-1].partition("#")[2], tab.all("a.look", "href")[0]

    tab.back()
    tab.wait_for("button[value=check]")
    assert not tab.all("input:checked, .ranked-row")

    tab.open(look)
    tab.type("#code", code)
    tab.click("button")
    tab.wait_for(".means")
    assert [each.split() for each in tab.all(".chosen")] == [["Abstain"], ["1", "Lake"]]
    assert "#" not in tab.run("location.href")

    def each_site_shows_the_numbers(sentence: str) -> None:
        for url in sites.values():
            address = f"{url}vote/{key}"
            assert sentence in request(address).page
            tab.open(f"{address}#{code}")
            assert tab.wait_for(".receipt code") == numbers[-1], url

    each_site_shows_the_numbers(texts.CHECK)
    board.both(path, action="close")
    each_site_shows_the_numbers(texts.WAS_IT_THERE)
    tab.open(look)
    tab.wait_for(".lead", texts.LOOK_ENDED)
    waits.closed(cluster, questions)
    assert "Review the result together" in ida.send(path).text
    board.both(path, action="certify")
    for question in questions:
        waits.counted(cluster, question)
    each_site_shows_the_numbers("The result is final.")

    motion, trip = SecretVote.of_officers(cluster, *questions).results()
    assert motion.tally == {"yes": 3, "no": 1, "abstain": 1}
    assert trip.rounds[0].tally == {"lake": 2, "town": 3}
    for question in questions:
        export = request(f"{sites['TX']}api/elections/{question}/export.zip")
        assert "ballot cast with this code" in verify(export, tmp_path, "--all", "--code", code)


def test_each_step_of_a_secret_ballot_says_for_whom_a_proxy_votes(cluster, board, tab):
    members = "name,email,proxy\nZoë Ruiz,zoe@x.example,Member 0\n" + MEMBERS.partition("\n")[2]
    path = board.vote("Proxy", members.encode(), secret="1")
    key = path.removeprefix("/office/")
    waits.keys_exchanged(cluster, [key])
    board.both(path, action="open")
    table = board.mia.send(f"{path}/links", {"who": "all", "form": "table"}).page
    tab.open(re.findall(r"http[^\s,]+&for=[^\s,]+", table)[0])
    for step, heading in (("check", texts.IS_THIS_IT), ("cast", texts.IN_THE_BOX)):
        tab.wait_for(".whose", "You are voting on behalf of Zoë Ruiz.")
        tab.click(f"button[value={step}]")
        tab.wait_for("h1", heading)
    assert tab.wait_for(".whose") == ["You are voting on behalf of Zoë Ruiz."]
