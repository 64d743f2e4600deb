"""What officers read before they seal a vote that cannot work, or not as they expect."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import count
from ballot.election.messages import Candidate, Choice, Rules
from ballot.election.validation import KIND_OF_METHOD
from ballot.i18n.language import languages
from ballot.office.draft.seal_warnings import Namesake, doubts, namesake_sentence, same_title
from ballot.report.names import NOBODY
from tests.ballot.samples import AT, definition


@pytest.mark.parametrize(
    ("method", "fields", "says"),
    [
        ("motion", {"rules": Rules(quorum=20, threshold="100%")}, ""),
        (
            "motion",
            {"rules": Rules(quorum=21)},
            "The quorum needs 21 ballots. Only 20 members can vote, so this quorum can never",
        ),
        ("motion", {"rules": Rules(quorum="101%")}, "The quorum needs 21 ballots. Only"),
        (
            "motion",
            {"rules": Rules(threshold="3/2")},
            "A majority of 3/2 is more than all the votes",
        ),
        ("motion", {"rules": Rules(quorums=("20 votes",))}, ""),
        ("motion", {"rules": Rules(quorums=("21 votes",))}, "Quorum: 21 votes. Only 20 members"),
        ("schulze", {}, ""),
        ("schulze", {"seats": 2}, "With several seats, this method is not proportional"),
        ("plurality", {"seats": 2}, ""),
        ("plurality", {"seats": 3}, "There is a seat for every candidate"),
        ("stv-scottish-wigm", {"seats": 4}, "There is a seat for every candidate"),
    ],
)
def test_a_question_that_cannot_work(method: str, fields: dict[str, Any], says: str) -> None:
    found = doubts([definition(method, **fields)], 20, AT)
    assert [text[: len(says)] for text in found] == ([says] if says else [])


@pytest.mark.parametrize("method", ["plurality", "approval", "schulze", "stv-scottish-wigm"])
def test_with_a_seat_for_each_it_says_who_wins_without_a_vote(method: str) -> None:
    given = definition(method, seats=3)
    (text,) = doubts([given], 20, AT)
    result = count(given, {Choice(KIND_OF_METHOD[method], (("a",),)): 1})
    assert ("without any votes" in text) == (len(result.winners) == 3)


def with_options(*names: str, method: str = "stv-scottish-wigm", **fields: Any) -> str:
    """Returns the warnings about three candidates and these options, whose ids are numbers."""
    given = definition(method, **fields)
    options = (Candidate(str(number), name) for number, name in enumerate(names))
    contest = replace(given.contest, candidates=(*given.contest.candidates, *options))
    return " ".join(doubts([replace(given, contest=contest)], 20, AT))


@pytest.mark.parametrize(
    "name",
    [
        "Re-open nominations",
        "REOPEN NOMINATIONS",
        "RON (re open the nominations)",
        "RON",
        "r.o.n.",
        "None of the above",
        "NOTA",
        "Nobody",
        "Keiner der Kandidaten",
        "Kandidatenliste wieder öffnen",
        "Rouvrir les candidatures",
        "Ninguno de los anteriores",
        "Проти всіх",
        "إعادة فتح باب الترشح",
    ],
)
def test_an_option_against_all_candidates_can_win_only_one_seat(name: str) -> None:
    assert f"“{name}” counts as a candidate, so it can win only one" in with_options(name, seats=2)
    assert with_options(name, seats=1) == ""


@pytest.mark.long
def test_none_of_these_is_recognised_in_each_language() -> None:
    for language in languages().values():
        assert "only one seat" in with_options(language.text(NOBODY), seats=2), language.code


@pytest.mark.parametrize("name", ["Ron", "RON SMITH", "Aaron", "Cap Diaz", "Reopen the pool"])
def test_other_names_get_no_warning(name: str) -> None:
    assert with_options(name, seats=2) == ""


def test_no_warning_if_all_seats_can_stay_vacant() -> None:
    rules = Rules(default_option="0")

    assert with_options("RON 1", "RON 2", seats=2) == ""
    assert "only one seat" not in with_options("RON", method="schulze", seats=2, rules=rules)


def test_a_time_that_is_over_and_two_equal_questions() -> None:
    one = replace(definition("motion"), closes=AT, time_zone="UTC")
    assert doubts([one], 20, AT - 1) == []
    assert doubts([one, one], 20, AT) == [
        "2 questions have the same title, “A question”.",
        "The closing time has already passed: Tuesday, 14 November 2023, 22:13 (UTC). "
        "Enter a later one.",
    ]


def test_another_vote_with_the_same_title() -> None:
    assert same_title("New  Statutes ", "new statutes") and not same_title("A", "B")
    assert namesake_sentence([]) == ""
    day = "on Tuesday, 14 November 2023"
    draft, old = Namesake(), Namesake(True, True, AT - 10**9)
    last, present = Namesake(True, True, AT), Namesake(True, False, AT)
    for others, says in [
        ([draft], "It is not sealed yet."),
        ([draft, old, last], f"It closed {day}."),
        ([present, old], f"It closes {day}."),
        ([Namesake(True)], "It has no closing time."),
    ]:
        assert says in namesake_sentence(others)
