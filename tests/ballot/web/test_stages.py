"""In each stage of a vote, all pages and mails say the same, and what helps their reader."""

from __future__ import annotations

import asyncio
import re
from types import SimpleNamespace
from typing import Any, get_args

import pytest
from msgspec.structs import replace

from ballot.election.codes import new_code
from ballot.election.messages import Paper
from ballot.election.projections import Figures
from ballot.office.background import _notify_members
from ballot.office.database import MailKind
from ballot.office.mail.smtp import _is_outdated
from ballot.report.stages import ABOUT_BALLOTS, ABOUT_VOTE, STAGES, Name
from ballot.requests import VoterStatus
from tests.ballot.office.mails import KEY, START, member, sample_vote, store_with
from tests.ballot.samples import definition

pytest.importorskip("litestar")

from ballot.report.html import Site
from ballot.web.base.api_types import Broken
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.public.election_pages import Listed, elections_page
from ballot.web.public.page_routes import _time_of
from ballot.web.voting.ballot_page import BallotPage
from tests.ballot.web.sites import RECORD

OPENS, CLOSES, LATER, CLOSED = (START + hours * 3_600_000 for hours in (1, 2, 3, 4))
PAST = 1_600_000_000_000
STATUS: dict[Name, Figures] = {
    "absent": Figures("absent"),
    "sealed": Figures("sealed", closes=CLOSES),
    "open": Figures("open", closes=CLOSES),
    "extended": Figures("open", closes=LATER),
    "on paper": Figures("open", closes=PAST, slips=1),
    "opening": Figures("opening", closes=CLOSES, closed_at=CLOSED),
    "counting": Figures("closed", closes=CLOSES, closed_at=CLOSED),
    "counted": Figures("closed", closes=CLOSES, closed_at=CLOSED),
    "loading": Figures("certified", closes=CLOSES, closed_at=CLOSED),
    "final": Figures("certified", closes=CLOSES, closed_at=CLOSED),
    "broken": Figures("closed", closes=CLOSES, closed_at=CLOSED),
    "void": Figures("voided", closes=CLOSES),
}
UNCOUNTED = ("counting", "loading")
DAY = "Friday, 15 January 2027, {}:00 (UTC)"
THERE, WAS_THERE = (
    "You have a ballot in the box.",
    "Your ballot was in the box when voting closed.",
)
MISSING, WAS_MISSING = "You have no ballot in the box yet.", "You had no ballot in the box"

# The first sentence, the link, and the answer to members with and without a ballot.
BALLOT_PAGE: dict[Name, tuple[str, str, str, str]] = {
    "absent": (f"Voting opens: {DAY.format('09')}.", "", "", ""),
    "sealed": (f"Voting opens: {DAY.format('09')}.", "Candidates and rules", "", ""),
    "open": (f"Voting closes: {DAY.format(10)}.", "", THERE, MISSING),
    "extended": (
        f"There is a new closing time. Voting closes: {DAY.format(11)}.",
        "",
        THERE,
        MISSING,
    ),
    "on paper": (
        "Voting closed: Sunday, 13 September 2020, 12:26 (UTC). The officers are now counting the "
        "paper ballots",
        *("What happened", WAS_THERE, WAS_MISSING),
    ),
    "opening": ("communities will now open the envelopes", "What happened", WAS_THERE, WAS_MISSING),
    "counting": ("The ballots are being counted", "See the result", WAS_THERE, WAS_MISSING),
    "counted": (f"Voting closed: {DAY.format(12)}.", "See the result", WAS_THERE, WAS_MISSING),
    "loading": ("The result is final.", "See the result", WAS_THERE, WAS_MISSING),
    "final": ("The result is final.", "See the result", WAS_THERE, WAS_MISSING),
    "broken": (f"Voting closed: {DAY.format(12)}.", "What happened", WAS_THERE, WAS_MISSING),
    "void": ("This vote has been declared void.", "What happened", "", ""),
}
LISTS: dict[Name, tuple[str, str]] = {
    "absent": ("Upcoming", "Not ready"),
    "sealed": ("Upcoming", "Not open yet"),
    "open": ("Open", "Voting is open"),
    "extended": ("Open", "Voting is open"),
    "on paper": ("Results", "Paper ballots are being counted"),
    "opening": ("Results", "No result yet"),
    "counting": ("Results", "The ballots are being counted"),
    "counted": ("Results", "Voting has closed"),
    "loading": ("Results", "Final result"),
    "final": ("Results", "Final result"),
    "broken": ("Results", "No result"),
    "void": ("Results", "Declared void"),
}


@pytest.fixture(autouse=True)
def _at_the_close(monkeypatch) -> None:
    monkeypatch.setattr("ballot.web.base.cluster_reader.now_ms", lambda: CLOSED)


def known(stage: Name) -> KnownElection:
    times = {"opens": OPENS, "closes": CLOSES, "time_zone": "UTC"}
    paper = Paper("lake/board", ("lake/board",), 1, b"")
    sealed = replace(definition("motion", roll="codes"), paper=paper, **times)
    broken = Broken("voters_removed", "a rule", "CA-A-1") if stage == "broken" else None
    return KnownElection("lake/board", RECORD, sealed, STATUS[stage], broken=broken)


def page(stage: Name, present: bytes = b"", **form: str) -> str:
    """Returns the ballot page, for a member whose ballot is `present` at the writer."""
    asked = known(stage)

    async def voter(key: str, code: str, *, timeout: float) -> VoterStatus:
        return VoterStatus(asked.stats.status, present, asked.stats.closes)

    elections = SimpleNamespace(voter=voter)
    writer_client: Any = SimpleNamespace(
        elections=lambda: elections, community="MI", pages=lambda key: {}
    )
    fields = {name: [value] for name, value in form.items()}
    vote = BallotPage(
        asked.key, [asked], writer_client, fields, lambda known: stage not in UNCOUNTED
    )
    answer = asyncio.run(vote.answer(form.get("action", "")))
    return re.sub(r"<(style|script)>.*?</\1>", "", answer.content, flags=re.S)


def test_the_table_has_each_stage() -> None:
    assert {*STAGES} == {*STATUS} == {*BALLOT_PAGE} == {*LISTS} == {*get_args(Name)}


@pytest.mark.parametrize("stage", STATUS)
def test_a_link_opens_a_ballot_only_while_it_can_be_cast(stage: Name) -> None:
    first, link, *_ = BALLOT_PAGE[stage]
    shown = page(stage)
    assert first in shown
    can_vote = stage in ("open", "extended")
    assert ('value="check"' in shown) == ('name="q1"' in shown) == can_vote
    assert re.findall(r'<p class="links"><a href="(.*?)">(.*?)</a>', shown) == (
        [("/elections/lake/board", link)] if link else []
    )


@pytest.mark.parametrize("stage", STATUS)
def test_members_learn_whether_their_ballot_is_there(stage: Name) -> None:
    *_, there, missing = BALLOT_PAGE[stage]

    def line_after(action: str, present: bytes) -> str:
        shown = page(stage, present, code=new_code(bytes(10)), action=action)
        return "".join(re.findall(r'<p class="present" role="status">(.*?)</p>', shown))

    for present, text in ((bytes(16), there), (b"", missing)):
        assert text in line_after("status", present)
        assert bool(text) == bool(line_after("status", present))
    if there == WAS_THERE:  # the member has made new choices on a page from before the close
        assert line_after("check", bytes(16)).startswith("Your earlier ballot counts.")
        assert missing in line_after("check", b"")


@pytest.mark.parametrize("stage", STATUS)
def test_lists_name_the_stage(stage: Name) -> None:
    asked = known(stage)
    listed = Listed(asked.info(), asked.stage(is_counted=stage not in UNCOUNTED))
    shown = elections_page(Site("MI"), [listed], next=None, problem="")
    group, status = LISTS[stage]
    assert re.findall(r"<h2.*?>(.*?)</h2>", shown) == [group]
    assert f">{status}</span>" in shown


def test_the_page_of_an_election_says_when_voting_opens_or_closes() -> None:
    times = {stage: _time_of(known(stage)) for stage in STATUS}
    opens, closes = f"Voting opens: {DAY.format('09')}.", f"Voting closes: {DAY.format(10)}."
    assert (times["sealed"], times["open"]) == (opens, closes)
    assert times["extended"].endswith(f"Voting closes: {DAY.format(11)}.")
    assert not times["counted"] and not times["void"]


@pytest.mark.parametrize(
    ("fields", "useful"),
    [
        ({}, {"invitation", "reminder", "new link", "link"} | ABOUT_BALLOTS | ABOUT_VOTE),
        ({"counts_slips": True}, {"link"} | ABOUT_BALLOTS),
        ({"closed_at": 1}, {"result", "link"} | ABOUT_BALLOTS),
        ({"closed_at": 1, "ended_at": 2}, {"result", "link"} | ABOUT_BALLOTS),
        ({"closed_at": 1, "ended_at": 2, "is_void": True}, {"void"}),
    ],
)
def test_only_mails_of_this_stage_leave(fields: dict[str, Any], useful: set[str]) -> None:
    from ballot.office.mail.mail_texts import TEMPLATES, new_mails

    vote, ann = sample_vote(**fields), member(1)
    mails = [new_mails(kind, vote, [ann], START)[0] for kind in TEMPLATES]
    assert {mail.kind for mail in mails if not _is_outdated(mail, vote, [ann])} == useful
    assert {*TEMPLATES} | {"sample", "request"} == {*get_args(MailKind)}


def test_members_hear_of_a_new_time_and_of_a_void_vote(tmp_path: Any) -> None:
    """Who has voted needs no new time, and nobody gets the same news twice."""
    from ballot.office.mail.mail_texts import new_mails

    store = store_with(tmp_path, member(1), member(2, voted_at=5))
    before = sample_vote()
    later, void = sample_vote(closes=LATER), sample_vote(closed_at=1, ended_at=1, is_void=True)

    def told(old: Any, new: Any) -> list[tuple[str, int]]:
        known = len(store.mails(KEY))
        _notify_members(store, old, new, START)
        return [(mail.kind, mail.member) for mail in store.mails(KEY)[known:]]

    store.add_mails(new_mails("invitation", before, store.members(KEY), START))
    assert told(before, sample_vote(closes=next(iter(before.sealed.values())).closes)) == []
    assert told(before, later) == [("new time", 1)]
    assert told(later, sample_vote(closes=LATER + 1)) == []  # the first mail still waits
    assert sorted(told(later, void)) == [("void", 1), ("void", 2)]
    assert told(void, void) == []
