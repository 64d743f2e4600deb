"""The page of a vote says who has taken part, and only what is true of its installation."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace

from ballot.election.messages import VOTE, Officer, Rules
from ballot.installation import COMMUNITIES, Installation
from ballot.office.actions import VoteState
from ballot.office.draft.form import QuestionForm
from ballot.office.member_changes import MemberChanges
from ballot.requests import OfficeStatus
from tests.ballot.office.mails import KEY, START, member, sample_vote
from tests.ballot.samples import definition
from tests.ballot.web.office.bens_site import draft, site

__all__ = ["site"]

OWNERS = [member(n, share=int(votes * VOTE)) for n, votes in enumerate((499.5, 0.5, 500), start=1)]


@pytest.fixture
def open_vote(site, monkeypatch):
    """Returns the page of an open vote, in which the first members have voted."""
    client, office = site

    def page(voted=0, members=OWNERS, roll="shares", **rules):
        sealed = replace(definition("motion", rules=Rules(**rules)), roll=roll, title="Roof")
        office.store.save(sample_vote(sealed={KEY: sealed}))
        status = OfficeStatus("open", 1, True, START, (Officer("Ben", b"b"),), (), ())
        view = VoteState({KEY: status}, {each.code: {KEY: b"x"} for each in members[:voted]})

        async def read_state(*_):
            return view, members

        async def history(key):
            return []

        monkeypatch.setattr(office, "ask", read_state)
        monkeypatch.setattr(MemberChanges, "read_state", read_state)
        monkeypatch.setattr(office.reader, "history", history)
        return client.get(f"/office/{KEY}").text

    return page


def test_officers_see_the_votes_that_have_taken_part_and_each_quorum(open_vote):
    quorums = ("1/2 of all votes", "500 votes", "more than 1/2 of all votes", "2 members")
    for voted, says, reached in (
        (1, "They hold 499.5 of 1,000 votes", []),
        (2, "They hold 500 of 1,000 votes (50", [*quorums[:2], quorums[3]]),
    ):
        page = open_vote(voted, quorums=quorums)
        assert f"{voted} of 3 members have voted" in page and says in page
        assert re.findall(r"Quorum: ([^.]+)\. This has been reached\.", page) == reached
        assert page.count("This has not been reached yet.") == len(quorums) - len(reached)


def test_a_removed_owner_counts_for_no_quorum(open_vote):
    members = [*OWNERS[:2], replace(OWNERS[2], code="")]
    page = open_vote(1, members, quorums=("3/4 of all votes",))
    assert "499.5 of 500 votes" in page and "This has been reached." in page


def test_with_one_vote_each_a_quorum_counts_members(open_vote):
    members = [*map(member, range(1, 4))]
    page = open_vote(2, members, "codes", quorums=("2 votes", "more than 2/3 of all members"))
    assert "Quorum: 2 votes. This has been reached." in page and "They hold" not in page
    assert "of all members. This has not been reached yet." in page
    assert "2 ballots. This has been reached." in open_vote(2, members, "codes", quorum="50%")


@pytest.mark.long
@pytest.mark.parametrize(
    ("quorum", "says"),
    [
        ("1000 votes; 3 members", ""),
        ("1001 votes", "Quorum: 1,001 votes. The members have 1,000 votes in total, so this"),
        ("500 members", "Quorum: 500 members. Only 3 members can vote, so this quorum can never"),
    ],
)
def test_a_quorum_by_share_that_nobody_can_reach_gets_a_warning(site, quorum, says):
    client, office = site
    draft(office, QuestionForm(quorum=quorum), shares="1")
    office.store.replace_members(KEY, OWNERS)
    page = client.get(f"/office/{KEY}").text
    assert says in page and ("Is this what you want?" in page) == bool(says)


@pytest.mark.long
def test_pages_promise_only_the_copies_that_exist(site, open_vote):
    client, office = site

    def texts(installation):
        office.reader.installation = installation
        vote = open_vote()
        draft(office, QuestionForm(), secret="1")
        pages = (vote, client.get(f"/office/{KEY}/paper").text)
        return " ".join(re.search(r"<main.*</main>", each, re.DOTALL)[0] for each in pages)

    assert "if one site fails" in texts(COMMUNITIES)
    assert "site fails" not in texts(Installation(one_computer=True))
    alone = texts(Installation(alone=True, one_computer=True))
    assert re.findall(r"(?i)communit|\bnodes?\b|\bcop(?:y|ies)\b", alone) == []
    assert "can also change ballots" in alone
