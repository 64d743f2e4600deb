"""Who has no link because an invitation has not left, and whether the others will leave in time."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace

from ballot.election.codes import new_code
from ballot.office.clock import HOUR_MS
from ballot.office.database import Proxy, without_address
from ballot.office.mail.mail_texts import new_mails
from ballot.office.mail.rate_limit import seconds_for
from ballot.office.mail.unsent import for_minutes, unsent_notice, would_be_late
from tests.ballot.office.mails import KEY, START, member, sample_vote, server_at, store_with

ANN = member(1)
RELINKED = replace(ANN, code=new_code(b"0123456789"), old_codes=(ANN.code,))
SERVER = server_at(25, per_hour=200)  # 180 an hour for invitations


def add(store, kind, members, **fields):
    mails = new_mails(kind, sample_vote(), members, START)
    store.add_mails(replace(mail, **fields) for mail in mails)


@pytest.mark.parametrize(
    ("now", "mails", "state"),
    [
        (ANN, [], None),
        (ANN, [("invitation", ANN, "sent")], None),
        (ANN, [("invitation", ANN, "waiting")], "waiting"),
        (ANN, [("invitation", ANN, "refused")], "refused"),
        (ANN, [("invitation", ANN, "outdated")], "outdated"),
        (ANN, [("invitation", ANN, "refused"), ("invitation", ANN, "waiting")], "waiting"),
        (ANN, [("invitation", ANN, "refused"), ("invitation", ANN, "sent")], None),
        (ANN, [("invitation", ANN, "sent"), ("reminder", ANN, "waiting")], None),
        (ANN, [("invitation", ANN, "refused"), ("reminder", ANN, "sent")], None),
        (ANN, [("invitation", ANN, "waiting"), ("link", ANN, "sent")], None),
        (ANN, [("invitation", ANN, "waiting"), ("new time", ANN, "sent")], "waiting"),
        (RELINKED, [("invitation", ANN, "outdated"), ("new link", RELINKED, "sent")], None),
        (RELINKED, [("invitation", ANN, "sent"), ("new link", RELINKED, "refused")], "refused"),
        (replace(RELINKED, printed=ANN.code), [("new link", RELINKED, "waiting")], "waiting"),
        (replace(ANN, printed=ANN.code), [("invitation", ANN, "refused")], None),
        (replace(ANN, voted_at=START), [("invitation", ANN, "outdated")], None),
        (replace(RELINKED, ballots={KEY: "ab"}), [("new link", RELINKED, "waiting")], "waiting"),
        (replace(ANN, slip=ANN.code), [("invitation", ANN, "waiting")], None),
        (replace(ANN, code=""), [("invitation", ANN, "outdated")], None),
    ],
)
def test_a_member_counts_until_the_present_link_has_left_somehow(tmp_path, now, mails, state):
    store = store_with(tmp_path, now)
    add(store, "invitation", [ANN], key="lake/other")
    for kind, to, outcome in mails:
        add(store, kind, [to], state=outcome)
    assert store.unsent_invitations(KEY, [now]).states == ({1: state} if state else {})


@pytest.mark.parametrize(
    ("fields", "counts"),
    [
        ({}, False),
        ({"email": ""}, True),
        ({"wrong": True}, True),
        ({"proxy": Proxy(2, "Bob")}, True),
        ({"email": "", "proxy": Proxy(2, "Bob", "bob@lake.example")}, False),
        ({"email": "", "printed": ANN.code}, False),
        ({"email": "", "printed": RELINKED.code}, True),
        ({"email": "", "slip": ANN.code}, False),
        ({"email": "", "voted_at": START}, False),
        ({"email": "", "code": ""}, False),
    ],
)
def test_who_has_no_link_for_lack_of_an_address(fields, counts):
    assert bool(without_address([replace(ANN, **fields)])) == counts


def test_members_count_even_if_no_invitation_was_queued(tmp_path):
    people = {
        "forgotten": member(2),
        "invited": member(3),
        "asked for the link": member(4),
        "in the same family": member(5),
        "old link only": RELINKED,
        "proxy": member(6, email="", proxy=Proxy(3, "Bob", "bob@lake.example")),
        "no address": member(7, email=""),
        "wrong address": member(8, wrong=True),
        "voted": member(9, voted_at=START),
        "removed": replace(member(10), code=""),
        "printed": member(11, printed=member(11).code),
        "on paper": member(12, slip=member(12).code),
    }
    store = store_with(tmp_path, *people.values())
    add(store, "invitation", [ANN, people["invited"]], state="sent")
    add(store, "link", [people["asked for the link"]], also=(1, 5), state="sent")

    unsent = store.unsent_invitations(KEY, people.values())
    counted = [name for name, each in people.items() if each.number in unsent.without_link]
    assert counted == ["forgotten", "old link only", "proxy"]
    assert unsent.printed == {people["printed"].number}


def test_a_mail_to_a_family_has_the_links_of_that_time(tmp_path):
    store = store_with(tmp_path)
    add(store, "link", [member(2)], also=(1,), state="sent")
    add(store, "new link", [RELINKED])
    assert store.unsent_invitations(KEY, [RELINKED]).states == {1: "waiting"}
    add(store, "link", [member(2)], also=(1,), state="sent")
    assert not store.unsent_invitations(KEY, [RELINKED]).states


def test_a_damaged_mail_hides_no_other(tmp_path):
    members = [ANN, member(2)]
    store = store_with(tmp_path)
    add(store, "invitation", members)
    store._db.execute("update mails set content = x'7bff' where id = 1")
    assert store.unsent_invitations(KEY, members).states == {2: "waiting"}


@pytest.mark.long
@pytest.mark.parametrize("queued", [0, 2, 4])
def test_the_minutes_keep_the_numbers_when_the_members_are_deleted(tmp_path, queued):
    members = [*map(member, (1, 2, 3)), member(4, email="")]
    store = store_with(tmp_path, *members)
    add(store, "invitation", members[:queued], state="outdated")
    store.note_printed(KEY, [ANN])
    store.update(KEY, ended_at=START)
    before = for_minutes(store, store.vote(KEY))
    assert [re.findall(r"\d", text) for text in before] == [["2", "1"], ["1"]]
    assert store.forget(store.vote(KEY).names_expire_at) == [KEY]
    assert for_minutes(store, store.archived_vote(KEY)) == before


@pytest.mark.long
@pytest.mark.parametrize("count", [181, 400])
@pytest.mark.parametrize("used", [0, 180])
def test_the_warning_agrees_with_the_estimate(tmp_path, monkeypatch, count, used):
    store, tries = store_with(tmp_path), [(START - 1000, False)] * used
    monkeypatch.setattr(store, "tries", lambda: tries)
    needed = 1000 * seconds_for(count, SERVER.per_hour, tries, START)
    for ms, is_late in ((1, True), (needed - 1, True), (needed, False), (3 * needed, False)):
        assert would_be_late(store, SERVER, "invitation", count, ms, START) == is_late
    assert not would_be_late(store, SERVER, "invitation", count, 0, START)  # no closing time
    assert would_be_late(store, SERVER, "invitation", 100, 60_000, START) == bool(used)


@pytest.mark.long
def test_only_mails_that_leave_earlier_make_invitations_late(tmp_path):
    members = [*map(member, range(1, 361))]
    store = store_with(tmp_path)
    add(store, "invitation", members)

    def is_late(hours):
        return unsent_notice(store, SERVER, KEY, members, int(hours * HOUR_MS), START).is_late

    assert is_late(1.5) and not is_late(2.5)
    add(store, "new time", members)  # the officers have followed the advice
    assert is_late(1.5) and not is_late(2.5)
    assert would_be_late(store, SERVER, "invitation", 1, 3 * HOUR_MS, START)
