"""The form "Send me my link again": everybody gets the same answer, and only members get a mail."""

from __future__ import annotations

import time

import pytest
from msgspec.structs import replace

from ballot.election.projections import Figures
from ballot.office.database import OfficeStore
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.voting import voter_texts as texts
from otp.replication.messages import Record
from otp.testing import eventually
from tests.ballot.office.mails import KEY, SITES, START, member, sample_vote, store_with
from tests.support.browser import check_page, chromium

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.office.mail import link_again
from ballot.office.mail.link_again import AGAIN_MS, REQUESTS_MAX, LinkRequests, send_links
from ballot.office.mail.mail_texts import filled
from ballot.office.mail.smtp import members_of
from ballot.web.app import application
from ballot.web.office.context import Office

OTHER_KEY = "lake/other"


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A site with two open votes, of which it runs one; and its store."""
    monkeypatch.setattr(link_again, "WAIT_SECONDS", 0)
    reader, store = ClusterReader("CA", tmp_path / "nodes"), store_with(tmp_path, member(1))
    record = Record(1, "CA-A-1", ("CA-A-1",), "active", None, 1, "x")
    for key in (KEY, OTHER_KEY):
        sealed = sample_vote().sealed[KEY]
        known = KnownElection(key, record, sealed, Figures("open"), read_at=time.monotonic() + 1e6)
        reader._known[key] = known
    office = Office(reader, {"CA": SITES[0], "MI": SITES[1]}, store=store)
    # The site writes its mails later, in its own thread. Two threads cannot share a connection.
    own_store = OfficeStore(store.file)
    with TestClient(application(reader, office=office), base_url="http://127.0.0.1") as client:
        yield client, own_store


def test_the_page_answers_the_same_for_everybody(site):
    client, store = site

    def ask(address, key=KEY):
        return client.post(f"/vote/{key}", data={"action": "link", "email": address}).text

    assert texts.SEND_LINK in client.get(f"/vote/{KEY}").text
    answers = {ask(address) for address in ("x@y.example", "", member(1).email)}
    assert len(answers) == 1 and texts.LINK_ASKED in answers.pop()
    eventually(lambda: store.mails(KEY))
    assert texts.SEND_LINK not in client.get(f"/vote/{OTHER_KEY}").text
    assert texts.LINK_ASKED not in ask(member(1).email, OTHER_KEY)
    (mail,) = store.mails(KEY)
    code, text = member(1).code, filled(mail, store.vote(KEY), [member(1)], SITES).text
    assert all(f"{site.rstrip('/')}/vote/{KEY}#{code}\n" in text for site in SITES)


@pytest.mark.long
def test_the_form_works_with_the_script_of_the_ballot_page(site):
    """The script sends all forms of the page, and the code of the link is none of this one."""
    client, store = site

    def answer(route):
        body = route.request.post_data or ""
        assert "code=" not in body or "action=status" in body
        headers = {"content-type": "application/x-www-form-urlencoded"}
        done = client.request(route.request.method, f"/vote/{KEY}", content=body, headers=headers)
        route.fulfill(status=done.status_code, body=done.text, content_type="text/html")

    with chromium() as browser:
        page = browser.new_page()
        page.route("**/*", answer)
        page.goto(f"http://127.0.0.1/vote/{KEY}#{member(2).code}")
        page.click(f"text={texts.NO_LINK}")
        check_page(page)
        page.fill("#email", member(1).email)
        page.press("#email", "Enter")
        page.wait_for_selector(f"text={texts.LINK_ASKED}")
    eventually(lambda: store.mails(KEY))


def test_a_link_goes_to_its_member_once_an_hour(tmp_path):
    members = member(1, email="Ann@Lake.example"), member(2, code=""), member(3, wrong=True)
    store = store_with(tmp_path, *members, member(4, email="ann@lake.example"))

    def mails_after(address, now=START):
        send_links(store, {(KEY, address)}, now)
        return len(store.mails(KEY))

    for address in ("x@y.example", "", members[1].email, members[2].email):
        assert mails_after(address) == 0
    assert mails_after("ann@lake.example") == 1
    (mail,) = store.mails(KEY)
    assert mail.address == "Ann@Lake.example"
    text = filled(mail, store.vote(KEY), members_of(store, mail), SITES).text
    assert members[0].code in text and member(4).code in text  # a family
    assert mails_after("ann@lake.example", START + 2 * AGAIN_MS) == 1  # the first one still waits
    store.update_mail(replace(mail, state="outdated"))  # such as after a new link
    assert mails_after("ann@lake.example", START + 2 * AGAIN_MS) == 2
    for each in store.mails(KEY):
        store.update_mail(replace(each, at=START, state="sent"))
    assert mails_after("ann@lake.example", START + AGAIN_MS - 1) == 2
    assert mails_after("ann@lake.example", START + AGAIN_MS) == 3
    store.save(sample_vote(closed_at=START))
    assert mails_after("ann@lake.example", START + 3 * AGAIN_MS) == 3


def test_only_so_many_can_ask_at_once(monkeypatch):
    class Loop:
        calls = 0

        def call_later(self, seconds, call):
            self.calls += 1

    loop = Loop()
    monkeypatch.setattr(link_again.asyncio, "get_running_loop", lambda: loop)
    requests = LinkRequests(lambda key: True, lambda asked: None)
    for number in range(2 * REQUESTS_MAX):
        requests.add(KEY, f" {number}@Lake.example")
    assert loop.calls == 1 and len(requests._asked) == REQUESTS_MAX
