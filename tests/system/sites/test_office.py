"""Two officers hold a vote in browsers, with a real mail server, while processes are killed."""

from __future__ import annotations

import asyncio
import faulthandler
import re
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from ballot.client import Elections
from ballot.cluster.embedded import Cluster
from ballot.cluster.topology import MemberList, place
from ballot.election.messages import Refused
from ballot.requests import GROUP, HOST, slug
from otp.testing import eventually
from tests.ballot.office.mails import Inbox
from tests.browser import check_page, chromium, without_page_errors
from tests.ports import ports_in_a_row
from tests.system.elections.shared_cluster import HOST_NODES_AND_SITES, ballot
from tests.system.sites.voters import SECONDS_MAX, Member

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


class Vote:
    """The vote, as its members see it."""

    def __init__(self, cluster: Cluster, key: str, inbox: Inbox) -> None:
        self.cluster, self.key, self.inbox = cluster, key, inbox
        self.urls = [*cluster.sites.urls.values()]
        self.confirmed: dict[str, tuple[str, str]] = {}

    def link(self, address: str) -> str | None:
        """The code in the last mail with a link to this address."""
        mails = [mail for mail in self.inbox.mails if mail["to"] == address]
        found = [match for mail in mails if (match := LINK.search(mail.get_content()))]
        return found[-1][2] if found else None

    def has_receipt(self, address: str) -> bool:
        mails = [mail for mail in self.inbox.mails if mail["to"] == address]
        return any("in the box" in mail["subject"] for mail in mails)

    def kill_all_kinds(self) -> None:
        """Kills the officers' site, the writer of a question, and the node of the other one's."""
        members = MemberList(tuple(self.cluster.nodes), 1)
        first, second = (place(members, f"{self.key}-{number}")[0] for number in (1, 2))
        with self.cluster.node(first) as node:
            node.kill(f"{GROUP}/{slug(f'{self.key}-1')}/copy")
        with self.cluster.node(HOST) as host:
            host.kill("sites/CA")
            host.kill(f"nodes/{second}")

    def check(self) -> None:
        """The results must equal a count by hand of what members were told."""

        async def outcomes() -> list[object]:
            sockets = [self.cluster.socket_dir(node) for node in self.cluster.nodes]
            async with Elections(sockets) as elections:
                keys = [f"{self.key}-{number}" for number in (1, 2)]
                return [await elections.outcome(key, count=True) for key in keys]

        with ThreadPoolExecutor(1) as thread:  # Playwright has an event loop in this one
            first, motion = thread.submit(asyncio.run, outcomes()).result()
        assert not isinstance(first, Refused) and not isinstance(motion, Refused)
        by_hand = [Counter(column) for column in zip(*self.confirmed.values(), strict=True)]
        assert first.result.ballots == motion.result.ballots == len(self.confirmed)
        assert Counter(first.result.rounds[0].tally) == by_hand[0]
        assert Counter(motion.result.tally or {}) == by_hand[1]


def until(page: Page, url: str, text: str, action: Callable[[], object] = lambda: None) -> None:
    """Opens a page, does something there, and waits for a text; again if a site was killed."""

    def done() -> bool:
        with without_page_errors():
            page.goto(url)
            action()
            page.get_by_text(text).first.wait_for(timeout=10_000)
            return True
        return False

    eventually(done, within=SECONDS_MAX * 2, what=text)


def prepare(ann: Page, ben: Page, base: str) -> str:
    """Writes and seals a vote with two questions. Returns its key."""
    ann.fill("#title", "General meeting")
    ann.click("text=Write the ballot paper")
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
    ann.get_by_text("40 members").first.wait_for()
    check_page(ann)
    ann.click("text=Yes, continue")
    ann.get_by_text("another officer must check and seal it").wait_for()
    ben.goto(ann.url)
    check_page(ben)
    ben.click("button:text('Seal the vote')")
    ben.get_by_text("Ready to open").wait_for()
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
    until(ann, url, "You have asked for this", lambda: ask(ann, button))
    until(ben, url, after, ben.get_by_role("button", name="Agree").first.click)


def ask(page: Page, button: str) -> None:
    if page.get_by_text("You have asked for this").count():
        return
    if (more := page.locator("main details summary")).count():
        more.first.click()
    page.get_by_role("button", name=button).first.click()


def correct(ann: Page, ben: Page, url: str, number: int) -> None:
    """Gives a member a new address, and so a new link."""
    address = f"new{number}@club.example"

    def change() -> None:
        row = ann.locator("tr", has_text=f"m{number}@club.example")
        if "Waits" not in row.inner_text():
            row.get_by_role("checkbox").check()
            ann.fill("#address", address)
            ann.get_by_role("button", name="Give a new link").click()

    until(ann, f"{url}/members", "Waits for an officer", change)
    until(ben, url, "voted", ben.get_by_role("button", name="Agree").first.click)
    until(ann, f"{url}/members", address)


def test_two_officers_hold_a_vote(
    inbox: tuple[Inbox, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # This takes longer than the limit after which pytest prints the stacks of all threads. With so
    # many busy threads, that can crash Python.
    faulthandler.cancel_dump_traceback_later()
    got, port = inbox
    monkeypatch.setenv("SMTP_URL", f"smtp://127.0.0.1:{port}")
    monkeypatch.setenv("MAIL_FROM", "Club <office@club.example>")
    monkeypatch.setenv("MAILS_PER_HOUR", "3600")
    ports = ports_in_a_row(HOST_NODES_AND_SITES)
    with Cluster(base_port=ports, run_dir=tmp_path / "runs", web=True) as cluster:
        cluster.sites.join()
        assert cluster.sites.problems == {}
        tokens = [
            ballot("officer", name, "--run-dir", str(tmp_path / "runs"))
            .stdout.split("#")[1]
            .strip()
            for name in ("Ann Lee", "Ben Ode")
        ]
        with chromium() as browser:
            hold(browser, cluster, got, tokens, tmp_path)


def hold(browser: Browser, cluster: Cluster, got: Inbox, tokens: list[str], folder: Path) -> None:
    ann, ben = (browser.new_context().new_page() for _ in tokens)
    here, there = cluster.sites.urls["CA"], cluster.sites.urls["MI"]
    for page, token in zip((ann, ben), tokens, strict=True):
        page.on("dialog", lambda dialog: dialog.accept())
        page.goto(f"{here}office#{token}")
        page.get_by_text("Votes of this community").wait_for()
    check_page(ann)
    other = ann.context.new_page()  # a link signs in anew, also where somebody is signed in
    for token, name in zip(tokens[::-1], ("Ben Ode", "Ann Lee"), strict=True):
        other.goto(f"{here}office#{token}")
        other.get_by_text(f"{name}, officer").wait_for()
        assert "#" not in other.url
    other.close()
    key = prepare(ann, ben, here)
    vote, url = Vote(cluster, key, got), f"{here}office/{key}"
    save_backup(ann, url, folder)
    until(ann, f"{url}/mail", "40 mails", lambda: ann.get_by_text("Send it to 40").click())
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
        killer = threading.Thread(target=vote.kill_all_kinds)
        killer.start()
        for number in (*REFUSED, *BOUNCED):
            correct(ann, ben, url, number)
        killer.join()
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
    ann.click("text=Load it")
    ann.get_by_text("38 of 40").wait_for()
    ann.goto(f"{there}office")
    ann.get_by_text("You are a guest of this site").wait_for()
    assert not ann.locator("#title").count()  # nor can she begin a vote
    ben.goto(f"{there}office#{tokens[1]}")
    ben.get_by_text("General meeting").first.wait_for()
    url = f"{there}office/{key}"
    until(ann, f"{url}/mail", "2 mails", lambda: ann.get_by_text("Send it to 2").click())
    code = eventually(lambda: vote.link("m39@club.example"), within=SECONDS_MAX)
    vote.urls = vote.urls[1:]
    Member(vote, code, 39).vote()
    until(ann, url, "39 of 40")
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
