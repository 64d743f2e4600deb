"""In a browser, the pages of members, emails and paper ballots ask first, and lose no work."""

from __future__ import annotations

import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from ballot.cli.web import node_file
from ballot.office.database import OfficeStore, office_file
from tests.support.browser import PHONE, check_page, expect
from tests.system.elections.clusters import IN_MEMORY
from tests.system.visitors.officers import Browser, officer, seen
from tests.system.visitors.pages import hidden
from tests.system.visitors.voters import cast

pytestmark = [IN_MEMORY, pytest.mark.long]

LIST = "name,email\nZoë Díaz,zoe@x.example\nYan,yan@x.example\nXia,xia@x.example\n"
DISCARDED = "This member has already voted, and that ballot will not count."
RANKINGS = {"name": "box.csv", "mimeType": "text/csv", "buffer": b"No.,Jon,Kim\n1,1,2\n2,2,1\n"}


class Club:
    """A sole officer with a sealed vote. `page` is her browser, and `ann` one without scripts."""

    def __init__(self, cluster, browser, members=LIST, **paper):
        link = officer(cluster, "Ann")
        self.cluster, self.ann = cluster, Browser(cluster, "TX", link)
        self.path = self.ann.new_vote(f"Roof {os.urandom(3).hex()}", **paper)
        self.key = self.path.removeprefix("/office/")
        revision = self.ann.revision(f"{self.path}/members")
        self.ann.send(f"{self.path}/members", {"revision": revision}, file=members.encode())
        self.ann.seal(self.path)
        self.page = browser.new_page(viewport={"width": PHONE, "height": 740})
        self.page.on("dialog", lambda dialog: dialog.accept())
        name, _, value = self.ann.cookie.partition("=")
        self.page.context.add_cookies([{"name": name, "value": value, "url": self.ann.origin}])

    def act(self, action):
        form = {"action": action, "id": os.urandom(16).hex(), "seen": seen(self.ann, self.path)}
        assert self.ann.send(self.path, form).location == self.path

    def store(self):
        return closing(OfficeStore(office_file(self.cluster.run_dir, "TX")))

    def codes(self):
        with self.store() as store:
            return [member.code for member in store.members(self.key)]

    def vote(self, place):
        cast(self.cluster.sites.urls["TX"], self.key, self.codes()[place], {"q1": "yes"})

    def go(self, page):
        self.page.goto(f"{self.ann.origin}{self.path}{page}")
        return self.page

    def box(self, name):
        return self.page.get_by_role("checkbox", name=name)

    def press(self, button, text=""):
        """Presses a button. The next page must have the text."""
        with self.page.expect_navigation():
            self.page.get_by_role("button", name=button, exact=True).click()
        assert text in " ".join(self.page.inner_text("main").split())


def test_a_new_link_asks_before_it_discards_a_ballot_and_works_once(cluster, browser):
    club = Club(cluster, browser)
    club.ann.invite(club.path)
    club.act("open")
    club.vote(0)
    before, page = club.codes(), club.go("/members")
    club.box("Zoë").check()
    page.fill("#address", "new@x.example")
    club.press("Issue a new link", f"Zoë Díaz. {DISCARDED}")
    check_page(page)
    club.press("Back to the members", "Has voted")
    assert club.codes() == before
    expect(page.locator("#address")).to_have_value("new@x.example")

    club.press("Issue a new link", DISCARDED)
    again = {**hidden(page.content()), "action": "new-link"}
    done = "Zoë Díaz has a new link. The old one no longer works. The link will be sent to new@"
    club.press("Issue a new link", done)
    check_page(page)
    expect(club.box("Zoë")).not_to_be_checked()
    after = club.codes()
    assert after[0] != before[0] and after[1:] == before[1:]

    club.vote(0)
    assert done in club.ann.send(club.ann.send(f"{club.path}/members", again).location).text
    other = club.ann.send(f"{club.path}/members", again | {"address": "other@x.example"})
    assert "has a new link" in other.text and 'Díaz" checked' not in other.page
    club.press("Print their new links", after[0])
    assert club.codes() == after and "Has voted" in club.go("/members").inner_text("table")


def test_the_requests_of_a_double_click_leave_one_valid_link(cluster, browser):
    club = Club(cluster, browser)
    club.act("open")
    page = club.go("/members")
    form = hidden(page.locator("form:has(table)").inner_html())
    form |= {"action": "new-link", "member2": club.box("Yan").get_attribute("value")}
    with ThreadPoolExecutor() as pool:
        answers = pool.map(club.ann.send, [f"{club.path}/members"] * 4, [form] * 4)
    assert {each.location for each in answers} == {f"{club.path}/members?done=new-link&to=2"}
    club.vote(1)


def test_a_new_link_names_the_members_whose_proxy_or_ballot_it_takes(cluster, browser):
    club = Club(cluster, browser, "name,email,proxy\nYan,yan@x.example,\nXia,xia@x.example,Yan\n")
    club.act("open")
    club.go("/members")
    club.box("Xia").check()
    club.press("Issue a new link", "Xia. Yan will no longer vote for this member.")
    club.press("Back to the members")
    club.box("Xia").uncheck()
    club.box("Yan").check()
    club.press("Issue a new link", "Xia. This member also gets a new link, because Yan has")
    before = club.codes()
    club.vote(1)  # while the officer reads the question
    club.press("Issue a new link", DISCARDED)
    assert club.codes() == before
    club.press("Issue a new link", "Xia has a new link.")


def test_a_refusal_and_a_search_keep_the_selection_and_all_fields(cluster, browser):
    club = Club(cluster, browser)
    page = club.go("/members")
    club.box("Xia").check()
    page.fill("#address", "xia@example")
    page.fill("#reason", "She has moved")
    page.fill("#find", "yan")
    for button, text in [
        ("Search", "yan@x.example"),
        ("Issue a new link", "enter one email address"),
        ("Mark the address as wrong", "To save the new details"),
    ]:
        club.press(button, text)
        expect(club.box("Xia")).to_be_checked()
        expect(page.locator("#address")).to_have_value("xia@example")
        expect(page.locator("#reason")).to_have_value("She has moved")
    assert "Marked as wrong" not in page.inner_text("table")
    club.press("Remove", "Xia has been removed.")


def test_a_wrong_address_stays_in_sight_until_an_officer_clears_the_mark(cluster, browser):
    club = Club(cluster, browser)
    page = club.go("/members")
    club.box("Yan").check()
    club.press("Mark the address as wrong", "No more links will be sent to yan@x.example.")
    club.box("Yan").check()
    club.press("Issue a new link", "There is no email address to send the link to.")
    assert "2 emails have been queued" in club.ann.invite(club.path).text

    copy = club.ann.send("/office", {"title": "Next year", "copy": club.key, "members": "1"})
    for part in ("/members", ""):
        page.goto(club.ann.origin + copy.location.replace("/paper", part))
        assert re.search("marked as wrong.*: Yan", page.inner_text("main"))

    club.go("/members")
    club.box("Yan").check()
    club.press("Mark the address as correct", "Links can be sent to yan@x.example again.")
    with club.store() as store:  # as if this one had waited while its address was marked
        store.update_mail(replace(store.mails(club.key)[0], state="outdated"))
    club.go("/mail?kind=invitation")
    club.press("Send it to 2 members", "2 emails have been queued")


def test_an_addition_names_possible_doubles_before_anybody_gets_a_link(cluster, browser):
    club = Club(cluster, browser)
    page, lines = club.go("/members"), 'name,email\n"Diaz, Zoe",zoe@x.example'
    page.fill("#text", lines)
    club.press("Add", "Nothing has been changed yet.")
    warning = page.inner_text(".problem")
    assert "Zoë Díaz" in warning and "Diaz, Zoe" in warning and len(club.codes()) == 3
    club.press("Back to the members")
    expect(page.locator("#text")).to_have_value(lines)
    club.press("Add", "Nothing has been changed yet.")
    club.press("Add members", "Diaz, Zoe has been added.")


def test_letters_reach_refused_addresses_and_name_the_club_and_the_opening(cluster, browser):
    web = replace(node_file(None, cluster.run_dir, "TX").web, name="Lake Club")
    with cluster.site_with("TX", web=web):
        opens = datetime.now(UTC) + timedelta(days=3)
        club = Club(cluster, browser, time_zone="UTC", opens=f"{opens:%Y-%m-%d}T09:30")
        line = f"Voting opens: {opens:%A}, {opens.day} {opens:%B %Y}, 09:30 (UTC)."
        club.ann.invite(club.path)
        assert line in club.ann.send(f"/office/outbox?key={club.key}").text
        with club.store() as store:
            for mail, state in zip(store.mails(club.key), ("sent", "refused"), strict=False):
                store.update_mail(replace(mail, state=state))

        for _ in range(2):  # the printer may have jammed
            page = club.go("/members")
            club.press("Letters to print")
        page.emulate_media(media="print")
        printed = page.inner_text("body")
        assert printed.split()[:3] == ["Lake", "Club", "Yan"] and line in printed
        assert page.locator(".letter").count() == 1

        page.emulate_media(media="screen")
        club.act("open")
        club.go("/members")
        club.press("Letters to print", "Yan")
        assert "Voting opens" not in page.inner_text("body")
        assert "Voting opens" not in club.ann.send(f"/office/outbox?key={club.key}").text


def test_the_text_of_an_email_survives_each_refusal(cluster, browser):
    members = "name,email,language\nYan,yan@x.example,en\nUte,ute@x.example,de\n"
    club = Club(cluster, browser, members, contact="Phone 555 0100")
    club.ann.send(f"{club.path}/backup", {"passphrase": "four odd little words"})
    club.act("open")
    page = club.go("/mail?kind=invitation")
    page.fill("#text", "Hallo! {link}")
    club.press("Send it to 2 members", "Choose a language")
    page.select_option("#to", "de")
    page.fill("#address", "ann@x.example")
    club.press("Send me a sample", "A sample is on its way")
    expect(page.locator("#address")).to_have_value("ann@x.example")
    club.press("Send it to 1 member", "1 email has been queued")
    assert "Hallo! http" in club.ann.send(f"/office/outbox?key={club.key}").text

    club.go("/mail?kind=reminder&to=en").fill("#text", "Last call! {link}")
    club.act("close")
    club.press("Send it to 1 member", "Nobody needs this email")
    expect(page.locator("#text")).to_have_value(re.compile("Last call!"))


def test_uploaded_paper_ballots_survive_typos_and_going_back(cluster, browser):
    chair = {"title1": "Chair", "method1": "irv", "candidates1": "Jon\nKim"}
    club = Club(cluster, browser, **chair, title2="Boat", method2="motion")
    club.act("open")
    page = club.go("/slips")
    for name in ("Yan", "Xia"):
        club.press(f"Give a paper ballot: {name}", f"Give a ballot to {name} now.")
    page.click("text=What was in the ballot box?")
    page.set_input_files("#table1", RANKINGS)
    page.fill("#box", "two")
    page.fill("[name='total2.yes']", "z")
    club.press("Check the paper ballots", "“two” is not a valid number")
    page.fill("#box", "2")
    club.press("Check the paper ballots", "“z” is not a valid number")
    check_page(page)
    page.fill("[name='total2.yes']", "2")
    page.set_input_files("#table1", RANKINGS | {"name": "other.csv", "buffer": b"1st\nNia\nNia\n"})
    club.press("Check the paper ballots", "Nia")
    club.press("Check the paper ballots", "Row 3: 1. Kim, 2. Jon")

    club.press("Go back and correct them")
    club.box("box.csv").uncheck()
    club.press("Check the paper ballots", "Choose a spreadsheet with the ballots for “Chair”.")
    page.set_input_files("#table1", RANKINGS)
    club.press("Check the paper ballots", "Row 3")
    club.press("Go back and correct them")
    page.fill("[name='total2.yes']", "1")
    page.fill("[name='total2.no']", "1")
    club.press("Check the paper ballots", "Columns that are not counted: No.")
    club.press("Enter the ballots and close the vote")
    assert page.url.endswith(club.path) and "Has voted" in club.go("/members").inner_text("table")
