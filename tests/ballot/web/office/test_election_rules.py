"""The form offers a quorum for elections, seats for STAR and offsets. Old drafts stay the same."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.election.validation import marker_problem
from ballot.office.draft.election_file import read_election_file
from ballot.office.draft.form import (
    METHODS,
    BadDraft,
    QuestionForm,
    definitions,
    draft_of,
    form_of,
    run_off,
    with_motions,
)
from ballot.office.draft.seal_warnings import doubts
from ballot.office.turnout import quorum_sentences
from tests.ballot.office.mails import KEY
from tests.ballot.web.office.bens_site import draft, site
from tests.ballot.web.office.draft_forms import MOTION, paper_with
from tests.ballot.web.office.test_rule_menus import PAGE, Page, save, stored

__all__ = ["site"]

STAR = QuestionForm(title="Council", method="star", candidates="Ann\nBen\nCleo")
WITH_QUORUM = replace(STAR, quorum="10", turnout="1")


def sealed(paper):
    return [*definitions(paper, KEY).values()]


def posted(**fields):
    return draft_of(
        {"title": "Council", "method1": "star", "candidates1": STAR.candidates, **fields}
    )


@pytest.mark.parametrize("method", sorted(METHODS.keys() - {"motion"}))
def test_an_election_and_its_copy_have_a_quorum(method):
    menus = {"quorum1_shown": "", "quorum1_part1": "10%", "quorum1_part2": "hidden"}
    (found,) = sealed(posted(method1=method, turnout1="1", bloc1="1", seats1="2", **menus))
    assert found.contest.rules.min_turnout == "10% of all members"
    assert not found.contest.rules.quorum and not marker_problem(found.contest)
    assert sealed(form_of([found])) == [found]


@pytest.mark.parametrize("quorum", ["many", "120%", "10; 25%"])
def test_a_wrong_quorum_is_refused(quorum):
    with pytest.raises(BadDraft, match=quorum):
        sealed(posted(turnout1="1", quorum1=quorum))


def test_the_hidden_fields_of_an_old_form_have_no_effect():
    assert sealed(posted(seats1="2", quorum1_shown="", quorum1_part1="10%")) == sealed(posted())


def test_an_old_draft_shows_a_quorum_that_its_method_ignores_and_cannot_be_sealed(site):
    draft(site[1], replace(STAR, method="schulze", quorum="25%"))
    assert "does not use a quorum or a majority" in save(site)
    save(site, quorum1="")
    assert not sealed(stored(site))[0].contest.rules.quorum


def test_an_old_draft_keeps_its_meaning_when_it_is_saved_again(site):
    draft(site[1], replace(STAR, seats="2"))
    (before,) = sealed(stored(site))
    save(site)
    assert sealed(stored(site)) == [before]
    assert before.contest.seats == 1 and not before.contest.rules.min_turnout


def test_the_page_saves_seats_a_quorum_and_an_offset(site):
    draft(site[1], STAR)
    save(site, seats1="2", quorum1_part1="13", time_zone="AoE")
    assert Page(site[0].get(PAGE).text).fields["time_zone"] == "UTC-12:00"
    save(site)
    (found,) = sealed(stored(site))
    assert (found.contest.seats, found.contest.rules.min_turnout) == (2, "13 members")
    assert stored(site).time_zone == found.time_zone == "Etc/GMT+12"


def test_a_file_can_close_anywhere_on_earth(tmp_path):
    file = tmp_path / "vote.yaml"
    file.write_text(
        "{key: a/b, title: T, people: m.csv, method: irv, candidates: {a: A, b: B}, time_zone: AoE}"
    )
    assert read_election_file(file).definitions()["a/b"].time_zone == "Etc/GMT+12"


def test_yes_or_no_about_each_candidate_keeps_the_quorum():
    assert [q.quorum for q in with_motions(paper_with(WITH_QUORUM), 1).questions] == ["10"] * 3


def test_the_summary_names_the_questions_without_a_quorum():
    motion = replace(MOTION, quorum="10")
    (warning,) = doubts(sealed(paper_with(STAR, motion)), 20, 0)
    assert STAR.title in warning and motion.title not in warning
    assert not doubts(sealed(paper_with(WITH_QUORUM, motion)), 20, 0)
    assert not doubts(sealed(paper_with(STAR, MOTION)), 20, 0)


def test_officers_learn_that_a_quorum_is_not_reached():
    questions = sealed(paper_with(WITH_QUORUM))
    assert "never be reached" in doubts(questions, 9, 0)[0]
    assert "not been reached" in quorum_sentences(questions, [], [])[0]


@pytest.mark.parametrize(
    ("names", "warnings"),
    [("•\tAnn\n•Ben", 1), ("- Ann\n- Ben", 1), ("* Ann\nBen", 0), ("-1%\n-2%", 0), ("on\noff", 0)],
)
def test_pasted_bullets_get_a_warning(names, warnings):
    questions = sealed(paper_with(replace(STAR, candidates=names, none="1")))
    assert len(doubts(questions, 20, 0)) == warnings


@pytest.mark.parametrize("method", ["star", "stv-meek"])
def test_a_file_gets_the_rule_that_older_versions_refuse(tmp_path, method):
    file = tmp_path / "vote.yaml"
    file.write_text(f"key: a/b\ntitle: T\nmethod: {method}\nseats: 2\ncandidates: {{a: A, b: B}}")
    assert not marker_problem(read_election_file(file).contest())


def test_a_lot_between_two_winners_needs_no_run_off():
    (council,) = sealed(paper_with(replace(STAR, seats="2", bloc="1")))
    lot = SimpleNamespace(outcome="elected", by="lot", candidates=("ann", "ben"), chosen=("ann",))
    result = SimpleNamespace(ties=[lot], undecided=None, winners=("ann", "ben"))
    assert run_off(council, result, is_first=True) is None
    result.winners = ("cleo", "ann")
    assert run_off(council, result, is_first=True).names == ["Ann", "Ben"]
