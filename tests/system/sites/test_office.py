"""Two officers hold a vote in browsers, with a real mail server, while processes are killed."""

from __future__ import annotations

import faulthandler
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from email.message import EmailMessage
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from ballot.requests import HOST
from otp.testing import eventually
from tests.ballot.office.mails import Inbox
from tests.support.browser import check_page, expect
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import (
    SECONDS_MAX,
    RealCluster,
)
from tests.system.visitors.officers import officer
from tests.system.visitors.voters import Box, Member

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.long

MEMBERS = 40
REFUSED, BOUNCED = (0, 1, 2), (3, 4)
"""Members with wrong addresses: the server says so at once, or sends the mail back later."""
ABSENT = (38, 39)
LINK = re.compile(r"/vote/(\S+?)#(\S+)")


@pytest.fixture
def inbox() -> Iterator[tuple[Inbox, int]]:
    """A mail server on 127.0.0.1, with its port."""
    controller = pytest.importorskip("aiosmtpd.controller")
    got = Inbox({f"m{n}@club.example": ["550 no such user"] for n in REFUSED})
    port = ports_in_a_row(1)
    server = controller.Controller(got, hostname="127.0.0.1", port=port)
    server.start()
    yield got, port
    server.stop()


class Vote(Box):
    """The vote, as its members see it."""

    def __init__(self, cluster: RealCluster, key: str, inbox: Inbox) -> None:
        super().__init__(cluster, key)
        self.inbox = inbox

    def mails_to(self, address: str) -> list[EmailMessage]:
        """`mail["to"]` parses the header each time, so only the mails to this address get that."""
        inbox = self.inbox
        candidates = zip(inbox.receivers, inbox.mails, strict=False)  # a mail may be arriving
        return [mail for to, mail in candidates if to == address and mail["to"] == address]

    def link(self, address: str) -> str | None:
        """The code in the last mail with a link to this address."""
        mails = self.mails_to(address)
        found = [match for mail in mails if (match := LINK.search(mail.get_content()))]
        return found[-1][2] if found else None

    def has_receipt(self, address: str) -> bool:
        return any("in the box" in mail["subject"] for mail in self.mails_to(address))


def shows(page: Page, text: str) -> None:
    expect(page.get_by_text(text).first).to_be_visible()


def press(page: Page, url: str, button: str, text: str) -> None:
    """Opens a page, and presses a button. The next page must have the text."""
    page.goto(url)
    page.get_by_role("button", name=button).first.click()
    shows(page, text)


def prepare(ann: Page, ben: Page, base: str) -> str:
    """Writes and seals a vote with two questions. Returns its key."""
    ann.fill("#title", "General meeting")
    ann.click("text=Write the ballot paper")
    ann.click("summary:text('A few words for members')")
    ann.fill("#contact", "office@club.example")
    ann.fill("#title1", "Who?")
    ann.select_option("#method1", "irv")
    ann.fill("#candidates1", "A https://a.example\nB\nC")
    ann.click("text=Add a question")
    ann.fill("#title2", "A boat?")
    check_page(ann)
    ann.uncheck("text=Secret ballots")  # these members have no script
    ann.click("text=Save and continue")
    lines = "\n".join(f"Member {n};m{n}@club.example" for n in range(MEMBERS))
    ann.fill("#text", f"Name;E-Mail\n{lines}")
    ann.click("text=Read the list")
    shows(ann, "40 members")
    check_page(ann)
    ann.click("text=Yes, continue")
    shows(ann, "another officer must check and seal it")
    ben.goto(ann.url)
    check_page(ben)
    ben.click("button:text('Seal the vote')")
    shows(ben, "Ready to open")
    check_page(ben)
    return ann.url.removeprefix(f"{base}office/")


def save_backup(page: Page, url: str, folder: Path) -> Path:
    page.goto(f"{url}/backup")
    check_page(page)
    page.fill("#passphrase", "correct horse battery")
    page.fill("#again", "correct horse battery")
    with page.expect_download() as download:
        page.click("text=Download the backup")
    download.value.save_as(folder / "backup")
    return folder / "backup"


def both(ann: Page, ben: Page, url: str, button: str, after: str) -> None:
    """One officer asks, and the other one agrees."""
    ann.goto(url)
    if (more := ann.locator("main details summary")).count():
        more.first.click()
    ann.get_by_role("button", name=button).first.click()
    shows(ann, "Your request:")
    press(ben, url, "Agree", after)


def correct(ann: Page, ben: Page, url: str, number: int) -> None:
    """Gives a member a new address, and so a new link."""
    address = f"new{number}@club.example"
    ann.goto(f"{url}/members")
    ann.locator("tr", has_text=f"m{number}@club.example").get_by_role("checkbox").check()
    ann.fill("#address", address)
    ann.get_by_role("button", name="Issue a new link").click()
    shows(ann, "Waiting for an officer")
    ben.goto(url)
    with ben.expect_navigation():
        ben.get_by_role("button", name="Agree").first.click()
    ann.goto(f"{url}/members")
    shows(ann, address)


def test_two_officers_hold_a_vote(
    inbox: tuple[Inbox, int], tmp_path: Path, browser: Browser
) -> None:
    # This takes longer than the limit after which pytest prints the stacks of all threads. With so
    # many busy threads, that can crash Python.
    faulthandler.cancel_dump_traceback_later()
    got, port = inbox
    mail = {"SMTP_URL": f"smtp://127.0.0.1:{port}", "MAIL_FROM": "Club <office@club.example>"}
    with closing(RealCluster(tmp_path, kills=True, MAILS_PER_HOUR="3600", **mail)) as cluster:
        cluster.wait_until_whole()
        tokens = [officer(cluster, name, "CA").split("#")[1] for name in ("Ann Lee", "Ben Ode")]
        hold(browser, cluster, got, tokens, tmp_path)


def hold(
    browser: Browser, cluster: RealCluster, got: Inbox, tokens: list[str], folder: Path
) -> None:
    ann, ben = (browser.new_context().new_page() for _ in tokens)
    here, there = cluster.sites.urls["CA"], cluster.sites.urls["MI"]
    for page, token in zip((ann, ben), tokens, strict=True):
        page.on("dialog", lambda dialog: dialog.accept())
        page.goto(f"{here}office#{token}")
        shows(page, "Votes of this community")
    check_page(ann)
    other = ann.context.new_page()  # a link signs in anew, also where somebody is signed in
    for token, name in zip(tokens[::-1], ("Ben Ode", "Ann Lee"), strict=True):
        other.goto(f"{here}office#{token}")
        shows(other, f"{name}, officer")
        assert "#" not in other.url
    other.close()
    key = prepare(ann, ben, here)
    vote, url = Vote(cluster, key, got), f"{here}office/{key}"
    save_backup(ann, url, folder)
    press(ann, f"{url}/mail", "Send it to 40", "40 emails have been queued")
    check_page(ann)
    both(ann, ben, url, "open voting now", "have voted")
    check_page(ben)

    codes: dict[int, str] = {}

    def life(number: int) -> None:
        """A member waits for the link, and votes once or again while processes are killed."""
        new = number in (*REFUSED, *BOUNCED)
        address = f"{'new' if new else 'm'}{number}@club.example"
        codes[number] = eventually(lambda: vote.link(address), within=600, what=address)
        Member(vote, codes[number], number).live()

    with ThreadPoolExecutor(MEMBERS) as pool:
        lives = [pool.submit(life, n) for n in range(MEMBERS) if n not in ABSENT]
        vote.kill_all_kinds("CA")
        cluster.wait_until_whole()
        for number in (*REFUSED, *BOUNCED):
            correct(ann, ben, url, number)
        for each in lives:
            each.result()

    backup = save_backup(ann, url, folder)
    with cluster.node(HOST) as host:
        host.terminate_child("sites", "CA")
    for file in cluster.run_dir.glob("office-CA.*"):
        file.unlink()
    ann.goto(f"{there}office/restore")
    check_page(ann)
    ann.set_input_files("#file", backup)
    ann.fill("#passphrase", "correct horse battery")
    ann.fill("#token", tokens[0])
    ann.click("text=Restore the backup")
    shows(ann, "38 of 40")
    ann.goto(f"{there}office")
    shows(ann, "You are a guest on this site")
    assert not ann.locator("#title").count()  # nor can she begin a vote
    ben.goto(f"{there}office#{tokens[1]}")
    shows(ben, "General meeting")
    url = f"{there}office/{key}"
    press(ann, f"{url}/mail", "Send it to 2", "2 emails have been queued")
    code = eventually(lambda: vote.link("m39@club.example"), within=SECONDS_MAX)
    vote.urls = vote.urls[1:]
    Member(vote, code, 39).vote()
    ann.goto(url)
    shows(ann, "39 of 40")
    for number in range(MEMBERS - 1):
        if number not in ABSENT:
            new = number in (*REFUSED, *BOUNCED)
            address = f"{'new' if new else 'm'}{number}@club.example"
            eventually(
                lambda a=address: vote.has_receipt(a), within=120, what=f"a mail to {address}"
            )
    both(ann, ben, url, "close voting now", "Voting has closed")
    check_page(ben)
    both(ann, ben, url, "declare the result final", "The result is final")
    check_page(ben)
    assert len(vote.confirmed) == 39
    vote.check()
    with ben.expect_download() as minutes:
        ben.click("text=Save for the minutes")
    text = Path(minutes.value.path()).read_text()
    assert "40 members could vote" in text and "Who?" in text and "Ann Lee and Ben Ode" in text
