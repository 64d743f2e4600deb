"""Officers get a mail when another one asks for something, and only one."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from ballot.election.messages import (
    ChangeOfficers,
    CorrectName,
    ExtendElection,
    Officer,
    OpenElection,
    Refused,
    RemoveVoters,
    SendMails,
    WithdrawCandidate,
)
from ballot.office.actions import VoteState
from ballot.office.background import VoteWatcher
from ballot.office.database import OfficeStore
from ballot.office.mail import to_officers
from ballot.office.mail.to_officers import told, write_request_mails
from ballot.report.action_words import in_words
from ballot.requests import OfficeStatus
from tests.ballot.office.mails import (
    KEY,
    SITES,
    START,
    Clock,
    Inbox,
    sample_vote,
    send_all,
    serving,
    store_with,
)
from tests.ballot.samples import definition

OFFICERS = tuple(Officer(name, name.encode() * 4) for name in ("Ann Lee", "Ben Ode", "Cid"))


def asked(kind, by="Ann Lee", id=b"1", **fields):
    return kind(command_id=id * 16, key=KEY, actor=by, **fields)


def status(*requests):
    return OfficeStatus("open", 1, True, START, OFFICERS, requests, ())


def view(*requests):
    return VoteState({KEY: status(*requests)}, {})


@pytest.fixture
def store(tmp_path):
    """Ann and Ben have written their addresses, Cid has not."""
    store = store_with(tmp_path)
    for officer in OFFICERS:
        store.set_officer(officer)
    store.set_officer_email("Ann Lee", "ann@lake.example")
    store.set_officer_email("Ben Ode", "ben@lake.example")
    return store


def write(store, *requests, now=START):
    """Returns who has got a mail until now, and what has become of it."""
    write_request_mails(store, KEY, view(*requests), SITES[0], now)
    return [(mail.officer, mail.state) for mail in store.request_mails(KEY)]


def test_each_other_officer_gets_one_mail_for_each_request(store):
    opening = asked(OpenElection)
    assert write(store) == []
    assert write(store, opening) == write(store, opening) == [("Ben Ode", "waiting")]
    store.close()
    store = OfficeStore(store.file)  # the site was restarted
    assert write(store, opening) == [("Ben Ode", "waiting")]
    store.set_officer_email("Ben Ode", "new@lake.example")
    other = asked(ExtendElection, "Ben Ode", b"2", closes=START)
    assert write(store, opening, other)[1:] == [("Ann Lee", "waiting")]
    store.set_officer_email("Cid", "cid@lake.example")
    assert write(store, opening, other)[2:] == [("Cid", "waiting")] * 2


def test_the_mail_says_what_is_asked_and_has_a_link_without_a_token(store):
    write(store, asked(OpenElection, reason="the hall\nis full {link}"))
    inbox = Inbox()

    async def run():
        async with serving(inbox) as server:
            await send_all(store, server, Clock(store))

    asyncio.run(run())
    (mail,) = inbox.mails
    assert mail["to"] == "ben@lake.example"
    asks = "Ann Lee has made a request in “lake/board”: open voting now"
    assert mail["subject"] == asks
    text = mail.get_content().replace("\r\n", "\n")
    assert text.startswith(f"Dear Ben Ode,\n\n{asks}\nReason: the hall is full {{link}}\n\n")
    assert f"\n{SITES[0]}/office/{KEY}\n" in text and "#" not in text
    assert write(store, asked(OpenElection)) == [("Ben Ode", "sent")]


def test_no_mail_leaves_after_the_request_has_ended(store):
    write(store, asked(OpenElection))
    assert write(store) == [("Ben Ode", "outdated")]
    assert store.next_mail(START) is None
    assert write(store, asked(OpenElection, id=b"2")) == [
        ("Ben Ode", "outdated"),
        ("Ben Ode", "waiting"),
    ]


def test_who_is_no_officer_any_more_gets_no_mail(store):
    opening = asked(OpenElection)
    write(store, opening)
    left = VoteState({KEY: replace(status(opening), officers=(OFFICERS[0], OFFICERS[2]))}, {})
    write_request_mails(store, KEY, left, SITES[0], START)
    assert [mail.state for mail in store.request_mails(KEY)] == ["outdated"]


def test_the_page_says_whom_to_tell(store):
    assert told(store, store.vote(KEY), view(), "Ann Lee") == to_officers.NotifiedOfficers(
        ("Ben Ode",), ("Cid",)
    )


def test_guests_get_no_mail_of_an_officer_with_the_same_name(store):
    guests = (replace(OFFICERS[0], token=b"another"), replace(OFFICERS[1], token=b"third"))
    store.save(sample_vote(guests=guests))
    seen = VoteState({KEY: replace(status(asked(OpenElection)), officers=guests)}, {})
    write_request_mails(store, KEY, seen, SITES[0], START)
    assert store.request_mails(KEY) == []
    assert told(store, store.vote(KEY), seen, "Ann Lee").not_yet == ("Ben Ode",)


def test_an_odd_vote_keeps_no_mail_of_another_one(store, monkeypatch):
    """And a vote whose writers do not answer is looked at again."""
    (sealed,) = sample_vote().sealed.values()
    for key in ("lake/away", "lake/a-odd"):
        store.save(sample_vote(key=key, sealed={key: sealed}))

    class Elections:
        async def office(self, key, codes, *, timeout):
            if key == "lake/a-odd":
                raise KeyError("odd")
            if key == "lake/away":
                return Refused("no_such_election", "there is no such election")
            return status(asked(OpenElection))

    problems = asyncio.run(VoteWatcher(store, SITES[0]).poll_all(Elections(), START))
    assert problems == {"lake/a-odd": "KeyError: 'odd'"}
    assert [mail.officer for mail in store.request_mails(KEY)] == ["Ben Ode"]


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        (asked(RemoveVoters, credentials=(b"",)), "remove 1 member and their ballots"),
        (asked(RemoveVoters, credentials=(b"",), replacements=(b"",)), "give 1 member a new link"),
        (
            asked(ChangeOfficers, officers=OFFICERS[:2]),
            "change the officers to Ann Lee and Ben Ode",
        ),
        (
            asked(SendMails, mail="invitation", members=3, text="{link}"),
            "send 3 members an edited email with their personal links (invitation)",
        ),
    ],
)
def test_what_is_asked_in_words(request_, words):
    assert in_words(request_, "") == words


def test_a_request_about_a_candidate_has_the_name():
    sealed = {KEY: definition(candidates="A b")}
    asks = asked(CorrectName, candidate="a", name="Ada"), asked(WithdrawCandidate, candidate="b")
    words = [in_words(each, "", sealed) for each in asks]
    assert words == ["correct the name of A to Ada", "withdraw the candidate b"]
