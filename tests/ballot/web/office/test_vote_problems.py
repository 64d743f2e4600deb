"""The officers' page says what a secret vote waits for, in each of its questions."""

from __future__ import annotations

import asyncio
import re
from types import SimpleNamespace

import pytest

pytest.importorskip("litestar")

from ballot.election.opening import ABSENT_MS
from ballot.election.projections import Figures
from ballot.installation import COMMUNITIES
from ballot.report.opening_status import KEY_IS_LOST
from ballot.web.base.api_types import Broken
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.office import vote_problems
from ballot.web.results.counts import Counts
from tests.ballot.samples import AT
from tests.ballot.secret import CODES, NAMES, Vote, holders, secret_definition
from tests.ballot.web.board_site import KEY, TREASURER, board_site, words
from tests.ballot.web.sites import RECORD


def closed(ballots):
    vote = Vote().open()
    for code in CODES[:ballots]:
        vote.cast(code, [1, 2, 0])
    return vote.close()


def news(monkeypatch, now, *votes):
    states = {str(number): vote.state for number, vote in enumerate(votes)}

    async def opening_of(reader, known):
        return states[known.key].opening

    def known(key):
        figures = Figures(states[key].status, casted_ballots=len(states[key].present))
        return KnownElection(key, RECORD, states[key].definition, figures)

    monkeypatch.setattr(vote_problems, "opening_of", opening_of)
    monkeypatch.setattr(vote_problems, "now_ms", lambda: now)
    office = SimpleNamespace(reader=SimpleNamespace(known=known, installation=COMMUNITIES))
    return asyncio.run(vote_problems.envelope_status(office, SimpleNamespace(questions=states)))


def test_officers_can_go_on_without_a_community_only_after_a_day(monkeypatch):
    vote = closed(5)
    vote.report("CA", "outer")
    early, late = (news(monkeypatch, AT + ABSENT_MS - ms, vote) for ms in (1, 0))
    assert early.text == late.text == "The site of MI must now open its envelopes."
    assert (early.missing, late.missing) == ((), ("MI",))


def test_question_2_can_be_the_one_without_a_result(monkeypatch):
    assert news(monkeypatch, AT, closed(5), closed(4)).only_void


def test_the_page_names_a_community_that_was_set_up_anew(monkeypatch):
    keys = {each.name: each.key.hex() for each in holders()}

    async def public_key(name, url):
        return keys[name]

    monkeypatch.setattr(vote_problems, "public_key", public_key)
    office = SimpleNamespace(calls=dict.fromkeys(NAMES, ""))
    vote = SimpleNamespace(secrecy="secret", sealed={"1": secret_definition()})

    def said():
        return asyncio.run(vote_problems.changed_key(office, vote, SimpleNamespace(status="open")))

    keys["MI"] = None  # it does not answer
    assert said() == ""
    keys["TX"] = "00" * 32
    assert said().startswith("The current key of TX does not match the one recorded")


def test_after_a_failed_audit_the_page_names_the_question_and_offers_to_void(tmp_path, monkeypatch):
    async def broken(counts, known, *, will_count):
        return Broken("key_asked", "a rule", "CA-A-1") if known.key == TREASURER else None

    monkeypatch.setattr(Counts, "broken", broken)
    with board_site(tmp_path) as board:
        page = board.send("Ann").text
    assert re.search(
        r"Treasurer\W+The log of this vote breaks a rule \(key_asked: a r", words(page)
    )
    assert "open voting now" not in words(page).lower()
    assert "<details open><summary>Declare the vote void" in page


@pytest.mark.long
def test_the_public_page_of_several_questions_warns_of_a_lost_key(tmp_path, monkeypatch):
    with board_site(tmp_path) as board:
        board.both(action="open")
        questions = [*map(board.office.reader.known, board.writers)]
        monkeypatch.setattr(ClusterReader, "elections", lambda _: questions)
        monkeypatch.setattr(ClusterReader, "paper", lambda *_: questions[0].sealed.paper)
        monkeypatch.setattr(Counts, "has_lost_key", lambda *_: True)
        page = words(board.send("", f"/elections/{KEY}").text)
    assert page.count(KEY_IS_LOST) == 1 and "Voting is open" not in page
