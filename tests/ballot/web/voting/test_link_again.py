"""The form "Send me my link again": everybody gets the same answer, and only members get a mail."""

from __future__ import annotations

import time

import pytest
from msgspec.structs import replace

from ballot.election.projections import Figures
from ballot.office.database import Proxy
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.voting import voter_texts as texts
from otp.replication.messages import Record
from otp.testing import eventually
from tests.ballot.office.mails import KEY, SITES, START, member, sample_vote, store_with
from tests.support.browser import check_page, chromium

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.office.mail import link_again
from ballot.office.mail.link_again import (
    AGAIN_MS,
    ANY_VOTE,
    CLOSED_VOTES_MAX,
    REQUESTS_MAX,
    LinkRequests,
    link_requests,
    send_links,
)
from ballot.office.mail.mail_texts import filled, new_mails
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
    office.link_requests = link_requests(store)  # as with a mail server
    with TestClient(application(reader, office=office), base_url="http://127.0.0.1") as client:
        yield client, store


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
    for each in store.mails(KEY):
        store.update_mail(replace(each, at=START, state="sent"))
    store.save(sample_vote(closed_at=START, ended_at=START, is_void=True))
    assert mails_after("ann@lake.example", START + 3 * AGAIN_MS) == 3
    store.save(sample_vote(closed_at=START, ended_at=START))
    assert mails_after("ann@lake.example", START + 3 * AGAIN_MS) == 4


def test_the_front_page_asks_for_the_links_of_current_and_recent_votes(tmp_path):
    store = store_with(tmp_path, member(1))
    closed = [f"lake/closed-{number}" for number in range(CLOSED_VOTES_MAX + 1)]
    others = [replace(sample_vote(closed_at=START - n), key=key) for n, key in enumerate(closed)]
    for vote in (*others, replace(sample_vote(), key="lake/draft", sealed={})):
        store.save(vote)
        store.save_members(vote.key, [member(1)])

    def mailed():
        return sorted(mail.key for vote in store.votes() for mail in store.mails(vote.key))

    send_links(store, {(ANY_VOTE, "x@y.example")}, START)
    assert mailed() == []
    for key in (ANY_VOTE, KEY, ANY_VOTE):  # both forms share the limit
        send_links(store, {(key, member(1).email)}, START)
        assert mailed() == sorted([KEY, *closed[:-1]])
    send_links(store, {(closed[-1], member(1).email)}, START)  # at the address of the oldest vote
    assert mailed() == sorted([KEY, *closed])


def test_a_link_after_the_close_does_not_hide_that_a_member_was_not_invited(tmp_path):
    store = store_with(tmp_path, member(1))
    store.save(sample_vote(closed_at=START))
    send_links(store, {(ANY_VOTE, member(1).email)}, START + 1)
    (mail,) = store.mails(KEY)
    store.update_mail(replace(mail, state="sent"))
    assert store.unsent_invitations(KEY, [member(1)]).without_link == {1}
    assert "Voting closes" not in filled(mail, store.vote(KEY), [member(1)], SITES).text


@pytest.mark.parametrize("proxy", [None, Proxy(2, "Bo", "bo@lake.example")])
def test_a_link_after_the_close_is_no_invitation_to_vote(tmp_path, proxy):
    asker = member(1, proxy=proxy)
    store = store_with(tmp_path, asker)
    send_links(store, {(KEY, asker.link_email)}, START)  # it waits until after the close
    (mail,) = store.mails(KEY)
    assert "link to vote" in filled(mail, sample_vote(), [asker], SITES).text
    text = filled(mail, sample_vote(closed_at=START), [asker], SITES).text
    assert "Voting has closed" in text and "check your ballot number" in text
    assert text.count(asker.code) == len(SITES) + 1 and " vote " not in text


def test_only_the_members_and_mails_of_a_request_are_decoded(tmp_path, monkeypatch):
    members = [member(1, email="Zoë.STRAßE@Lake.example"), *map(member, range(2, 30))]
    store, decoded = store_with(tmp_path, *members), []
    store.add_mails(new_mails("invitation", sample_vote(), members, START))
    store._db.execute("update members set content = x'7b' where number = 29")  # damaged
    decode = store._decoded

    def counted(kind, rows):
        for row in decode(kind, rows):
            decoded.append(kind.__name__)
            yield row

    monkeypatch.setattr(store, "_decoded", counted)
    for address in ("x@y.example", members[0].email.casefold(), members[1].email):
        decoded.clear()
        send_links(store, {(ANY_VOTE, address)}, START)
        assert decoded.count("Member") <= 2 and decoded.count("Mail") <= 1
    assert [mail.member for mail in store.link_mails(KEY)] == [1, 2]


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
