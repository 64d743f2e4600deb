"""Random votes agree with a second implementation, and the comparison notices wrong counts."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

from ballot.election import validation
from ballot.election.counting import motion, tally
from ballot.election.counting.vacancies import Copies
from ballot.election.majorities import Majority
from ballot.office.draft import form, rule_menus
from ballot.report import reason
from tests.ballot.oracle import manual
from tests.ballot.oracle.random_votes import differences
from tests.ballot.web.office.bens_site import draft, site
from tests.ballot.web.office.test_rule_menus import PAGE, Page

__all__ = ["site"]

VOTES = 5000
BATCH = 1000


def test_a_few_votes_agree_with_the_manual():
    assert not "\n".join(differences(range(50)))


@pytest.mark.long
@pytest.mark.parametrize(
    "first",
    [0, *(pytest.param(n, marks=pytest.mark.very_long) for n in range(BATCH, VOTES, BATCH))],
)
def test_thousands_of_votes_agree_with_the_manual(first):
    assert not "\n".join(differences(range(first, first + BATCH)))


def test_rare_paper_ballots_agree_with_the_manual():
    """Overvotes with a withdrawn candidate or on most ballots; only first choices."""
    assert not "\n".join(differences([2140, 4303, 11640, 13126, 17679, 926773096]))


def test_a_rank_that_all_skip_and_an_overvote_in_the_last_row_agree_with_the_manual():
    assert not "\n".join(differences([781245427, 781317506]))


def test_paper_ranks_that_look_like_scores_or_totals_agree_with_the_manual():
    assert not "\n".join(differences([749, 961, 2336, 2426, 2864, 3579, 9484]))


def test_a_last_paper_ballot_that_may_be_a_total_counts_once_it_has_moved_up():
    seeds = [192264285, 192276870, 192296642, 192320396, 192343648]
    assert not "\n".join(differences(seeds, allows_doubts=True))


def test_the_second_implementation_imports_nothing_from_the_product():
    nodes = [*ast.walk(ast.parse(Path(manual.__file__).read_text()))]
    modules = {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
    modules |= {each.name for node in nodes if isinstance(node, ast.Import) for each in node.names}
    assert modules == {"__future__", "collections", "fractions", "itertools"}


def test_it_knows_every_field_of_a_draft():
    manual.check_fields({*form.DraftForm.__struct_fields__} - {"questions"})
    manual.check_fields(f"{name}1" for name in form.QuestionForm.__struct_fields__)
    assert {*form.METHODS} == {*manual.METHODS}
    assert rule_menus.USUAL == manual.USUAL_MAJORITIES
    with pytest.raises(LookupError, match="veto1"):
        manual.check_fields(["tie1", "veto1"])


@pytest.mark.long
def test_it_knows_every_menu_of_the_page(site):
    draft(site[1], form.QuestionForm())
    fields = {*Page(site[0].get(PAGE).text).fields}
    assert "quorum1_part1" in fields
    for_edit_conflicts = {"revision", "shown", "shown_titles"}  # hidden, and never saved
    manual.check_fields(fields - for_edit_conflicts)


def two_deciders(patch):
    patch.setattr(validation, "needs_casting_vote", lambda *_: False)


def casting_vote_is_no_majority(patch):
    patch.setattr(Majority, "is_simple", False)


def casting_vote_is_any_majority(patch):
    patch.setattr(Majority, "is_simple", True)


def tie_comes_before_the_quorum(patch):
    decide = motion.decide

    def wrong(rules, short, *more):
        verdict = decide(rules, (), *more)
        return verdict if verdict.outcome == "tie" else decide(rules, short, *more)

    patch.setattr(motion, "decide", wrong)


def old_result_is_not_corrected(patch):
    patch.setattr(reason, "corrected", lambda *_: None)


def rejected_candidates_win(patch):
    patch.setattr(tally, "vacancy_options", lambda _: [])


def surplus_reaches_no_copy(patch):
    patch.setattr(Copies, "ranked", lambda _, pile, *ids: pile)


def rankings_are_tallied_by_member(patch):
    members = tally._members

    def wrong(*given):
        tally._with_tally(*given)
        return members(*given)

    patch.setattr(tally, "_members", wrong)


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "complaint"),
    [
        (two_deciders, "should be"),
        (casting_vote_is_no_majority, "should be tie"),
        (casting_vote_is_any_majority, "should be rejected"),
        (tie_comes_before_the_quorum, "should be no decision"),
        (old_result_is_not_corrected, "the correction is ''"),
        (rankings_are_tallied_by_member, "IndexError"),
    ],
)
def test_a_fault_in_the_count_is_noticed(monkeypatch, fault, complaint):
    fault(monkeypatch)
    assert any(complaint in text for text in differences(range(VOTES)))


@pytest.mark.long
@pytest.mark.parametrize("fault", [rejected_candidates_win, surplus_reaches_no_copy])
def test_a_fault_with_vacant_seats_is_noticed(monkeypatch, fault):
    fault(monkeypatch)
    assert any("instead of" in text for text in differences(range(8, VOTES, 12)))
