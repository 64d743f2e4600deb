"""A club of 60 holds a vote, and each member votes, or the officers learn who cannot, and why.

The list, the mail server, the links and the browsers are as clubs have them.
"""

from __future__ import annotations

import asyncio
import html
import re
from contextlib import AbstractAsyncContextManager, closing, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace

from ballot.office.clock import now_ms
from ballot.office.database import OfficeStore, office_file
from ballot.web.voting import voter_texts as texts
from tests.ballot.files.sheets.test_workbooks import write_xlsx, xlsx_cell
from tests.ballot.office.mails import Clock, Inbox, send_all, server_at, serving
from tests.ballot.web.voting.test_ballot_page import IN_BOX, OLD_BROWSER
from tests.support.browser import expect
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import (
    IN_MEMORY,
    in_thread,
)
from tests.system.elections.memory_cluster import MemoryCluster
from tests.system.visitors.officers import Browser, officer, seen
from tests.system.visitors.pages import Answer
from tests.system.visitors.voters import cast

if TYPE_CHECKING:
    from playwright.sync_api import BrowserContext

pytestmark = [IN_MEMORY, pytest.mark.long]

SITE, OTHER_SITE = "CA", "MI"
SINGLES = [(f"Member {n}", f"m{n}@club.example") for n in range(38)]
FAMILIES = [(f"{name} Family {n}", f"f{n}@club.example") for n in range(5) for name in ("Pa", "Jo")]
COUPLE = [("Ann Lee", "ann@club.example"), ("Bo Lee", "bo@club.example")]
WITHOUT_MAIL = [(f"Letter {n}", "") for n in range(10)]
MEMBERS = [*SINGLES, *FAMILIES, *COUPLE, *WITHOUT_MAIL]
UNKNOWN = ("m7@club.example", "m30@club.example")
"""Addresses that the server refuses only after the message."""
REASON = "550 5.1.10 RESOLVER.ADR.RecipientNotFound"

MAILS_PER_HOUR = 30
HOUR_MS = 3_600_000

CHANGED_LINKS = (
    "{page}%23{code}",
    "{page}%2523{code}%2520",
    "{page}/%23{code}",
    "{page}%23{code}?utm_source=mail",
    "{page}?utm_source=mail%23{code}",
    "{page}#{lower}%3E.%",
    "{page}#{code})&gt;",
    "{page}#{code}&amp;utm_source=mail",
    "{page}#{encoded}",
    "{page}",  # the code stands in the mail, too
)
"""What mail programs and the filters of employers make of `page#code`."""
BROWSERS = ("", OLD_BROWSER, "delete window.XMLHttpRequest")
"""What runs before the scripts of a page."""
IN_BROWSERS = 2 * len(CHANGED_LINKS)
"""So many members open their link, each kind in two browsers. The others type their code, without
scripts: that takes a tenth of the time."""


class Provider(Inbox):
    """A mail server that throws away what is too much for an hour, and says nothing."""

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        if envelope.rcpt_tos[0] in UNKNOWN:
            return REASON
        in_this_hour = [at for at in self.times if at > self.clock.now() - HOUR_MS]
        if len(in_this_hour) >= MAILS_PER_HOUR:
            return "250 taken"
        answer: str = await super().handle_DATA(server, session, envelope)
        return answer


async def deliver(store: OfficeStore, sites: list[str]) -> Provider:
    """Sends all mails within some hours, which pass at once. The server is away for one of them."""
    provider, clock = Provider(), Clock(store, step=20)
    clock.ms, provider.clock = now_ms(), clock
    port = ports_in_a_row(1)
    server = replace(server_at(port), per_hour=MAILS_PER_HOUR)
    for hours, is_there in ((0.5, True), (1, False), (1_000, True)):
        clock.end = clock.ms + hours * HOUR_MS
        there: AbstractAsyncContextManager[Any] = nullcontext()
        if is_there:
            there = serving(provider, host="127.0.0.1", port=port)
        async with there:
            await send_all(store, server, clock, sites)
    return provider


def write_list(file: Path, members: list[tuple[str, str]]) -> bytes:
    """Writes a list with a title, a total, and somebody who has left and is hidden."""
    left = f'<row hidden="1">{xlsx_cell("Former Member")}{xlsx_cell("old@club.example")}</row>'
    rows = [["Lake Club, members 2027"], ["Name", "E-Mail"], *members[:9], left, *members[9:]]
    write_xlsx(file, Members=[*rows, [str(len(members))]])
    return file.read_bytes()


def read_the_list(ann: Browser, path: str, file: Path) -> None:
    """Uploads the list as the club has it, and does what the pages say."""

    def upload(members: list[tuple[str, str]]) -> Answer:
        revision = ann.revision(f"{path}/members")
        return ann.send(f"{path}/members", {"revision": revision}, file=write_list(file, members))

    both = (f"{each[0]}; {each[1]}" for each in zip(*COUPLE, strict=True))
    in_one_cell = [m for m in MEMBERS if m not in COUPLE] + [(next(both), next(both))]
    assert "Put each member on a separate line." in upload(in_one_cell).text
    page = upload(MEMBERS)
    for question in ("1 hidden row: leave it out?", "Is it the total at the bottom of the list?"):
        assert question in page.text
        fields = dict(re.findall(r'<input type="hidden" name="(.*?)" value="([^"]*)"', page.page))
        form = {name: html.unescape(value) for name, value in fields.items()}
        page = ann.send(f"{path}/members", {**form, "answer": "leave-out"})
    assert f"{len(MEMBERS)} members on {len(MEMBERS)} lines" in page.text
    assert "10 members have no email" in page.text
    assert all(f"{name} ({address})" in page.text for name, address in FAMILIES)


def invite(ann: Browser, path: str) -> None:
    """Seals the vote, opens it, and sends the invitations."""
    ann.seal(path)
    ann.send(path, {"action": "open", "id": "01" * 16, "seen": seen(ann, path)})
    assert "50 emails have been queued" in ann.invite(path).text


def vote(browser: BrowserContext, link: str, code: str) -> None:
    """Votes as a member does: opens the link, and types the code if the page asks for it."""
    with closing(browser.new_page()) as page:
        page.goto(link)
        if page.is_visible("#code"):
            page.fill("#code", code)
        page.check("input[name=q1][value=yes]")
        page.click(f"text={texts.CHECK}")
        page.click(f"text={texts.CAST}")
        expect(page.locator(IN_BOX)).to_be_visible()


def test_each_member_votes_or_the_officers_know_why_not(
    cluster: MemoryCluster, browser, tmp_path: Path
) -> None:
    ann = Browser(cluster, SITE, officer(cluster, "Ann", SITE))
    path = ann.new_vote("New statutes")
    read_the_list(ann, path, tmp_path / "members.xlsx")
    invite(ann, path)

    with closing(OfficeStore(office_file(cluster.run_dir, SITE))) as store:
        sites = [cluster.sites.urls[name] for name in (SITE, OTHER_SITE)]
        provider = in_thread(lambda: asyncio.run(deliver(store, sites)))
    assert len(provider.mails) == len(MEMBERS) - len(WITHOUT_MAIL) - len(UNKNOWN)
    letters = ann.send(f"{path}/links", {"who": "some", "form": "letters"}).text
    links = [
        re.search(r"(http\S+/vote/\S+)#(\S+)", mail.get_content()).groups()
        for mail in provider.mails
    ]
    papers = re.findall(r"or go to (\S+) and enter this code: (\S+)", letters)
    assert len(papers) == len(WITHOUT_MAIL) + len(UNKNOWN)
    assert len({code for _, code in (*links, *papers)}) == len(MEMBERS)

    contexts = [browser.new_context() for _ in BROWSERS]
    for context, script in zip(contexts, BROWSERS, strict=True):
        context.add_init_script(script)
    for number, (page, code) in enumerate(links[:IN_BROWSERS]):
        forms = {"code": code, "lower": code.lower(), "encoded": code.replace("-", "%252D")}
        link = CHANGED_LINKS[number % len(CHANGED_LINKS)].format(page=page, **forms)
        vote(contexts[number % len(BROWSERS)], link, code)
    for page, code in (*links[IN_BROWSERS:], *papers):
        site, key = page.split("/vote/")
        cast(site, key, code, {"q1": "yes"})

    rows = re.findall(r"<th>(.*?)</th><td>(.*?)</td>", ann.send(f"{path}/members").page)
    found = {re.sub(r" ?<.*", "", name): f"{name} {more}" for name, more in rows}
    assert str(found).count("Has voted") == len(MEMBERS)
    assert found.keys() == {name for name, _ in MEMBERS}
    for name, address in MEMBERS:
        assert (REASON if address in UNKNOWN else "Has voted") in found[name]
