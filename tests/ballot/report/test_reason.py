"""The first sentence of a result names what has decided it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from random import Random
from typing import Any

import pytest

from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import Choice, Definition, Rules
from ballot.election.validation import KIND_OF_METHOD
from ballot.report.reason import headline_with_reason
from ballot.report.result_text import result_text
from tests.ballot.samples import chosen, definition, ranked


def first_sentence(
    given: Definition, ballots: Mapping[Choice, int], eligible: int | None = None
) -> str:
    result = count(given, ballots, CountInputs(lot="x", eligible=eligible))
    return headline_with_reason(given, result, "certified", eligible)


@pytest.mark.parametrize(
    ("answers", "rules", "eligible", "says"),
    [
        ((4, 0, 0), {"quorum": 5}, 20, "Not decided: 4 of 20 have voted, but the quorum is 5"),
        ((1, 0, 0), {"quorum": "10%"}, 20, "Not decided: 1 of 20 has voted, but the quorum is 2"),
        ((4, 0, 0), {"quorum": 5}, None, "Not decided: 4 have voted, but the quorum is 5"),
        ((4, 0, 1), {"quorum": 5}, 20, "The motion is carried"),
        ((0, 0, 5), {"quorum": 5}, 20, "Not decided: nobody voted yes or no"),
        ((2, 2, 1), {}, 20, "The motion is rejected: a tie, with 2 votes each"),
        (
            (7, 3, 9),
            {"threshold": "3/4"},
            20,
            "The motion is rejected: 7 of 10 voted yes, but 8 were needed",
        ),
        ((8, 2, 0), {"threshold": "3/4"}, 20, "The motion is carried"),
        ((1, 4, 0), {"threshold": "3/4"}, 20, "The motion is rejected"),
    ],
)
def test_a_motion(
    answers: tuple[int, ...], rules: dict[str, Any], eligible: int | None, says: str
) -> None:
    ballots = {
        chosen("v", [word]): n
        for word, n in zip(("yes", "no", "abstain"), answers, strict=True)
        if n
    }
    given = definition("motion", rules=Rules(**rules))
    assert first_sentence(given, ballots, eligible) == says


@pytest.mark.parametrize(
    ("quorum", "needed"),
    [("25%", "25%"), ("2*sqrt(members)", "2*sqrt(members)")],
)
def test_a_quorum_was_missed_and_the_number_of_members_is_not_known(
    quorum: str, needed: str
) -> None:
    """So it is for who reads a result from another site."""
    given = definition("motion", roll="codes", rules=Rules(quorum=quorum))
    result = count(given, {chosen("v", ["yes"]): 4}, CountInputs(eligible=20))
    text = headline_with_reason(given, result, "certified")
    assert text == f"Not decided: 4 have voted, but the quorum is {needed}"


LOT = "; lots were drawn between b and c"
TWO_TIED = {"a": 3, "b": 2, "c": 2}


@pytest.mark.parametrize(
    ("method", "kind", "seats", "ballots", "ends"),
    [
        ("plurality", "v", 2, TWO_TIED, LOT),
        ("approval", "a", 2, TWO_TIED, LOT),
        ("schulze", "r", 2, TWO_TIED, LOT),
        ("stv-scottish-wigm", "r", 2, TWO_TIED, LOT),
        ("irv", "r", 1, TWO_TIED, f"{LOT} in round 2"),
        ("irv", "r", 1, {"a": 9, "b": 2, "c": 2}, " wins"),
        ("irv", "r", 1, {"a": 9, "b": 1, "c": 1, "d": 8}, " wins"),
        ("plurality", "v", 1, TWO_TIED, "a wins"),
        ("plurality", "v", 3, TWO_TIED, "win"),
        ("plurality", "v", 3, {"a": 3, "b": 1}, "a and b win; 1 of 3 seats remains vacant"),
        ("approval", "a", 3, {"a": 3}, "a wins; 2 of 3 seats remain vacant"),
    ],
)
def test_candidates(method: str, kind: str, seats: int, ballots: dict[str, int], ends: str) -> None:
    given = definition(method, "a b c d", seats=seats)
    choices = {Choice(kind, ((id,),)): n for id, n in ballots.items()}  # type: ignore[arg-type]
    assert first_sentence(given, choices).endswith(ends)


def test_a_tie_that_a_rule_has_decided() -> None:
    by_rounds = definition("irv", rules=Rules("skip", tie="most-recent-difference-then-lot"))
    ballots = {ranked("a"): 5, ranked("b"): 4, ranked("c b"): 1}
    assert (
        first_sentence(by_rounds, ballots)
        == "a wins; an earlier round broke the tie between a and b"
    )
    both = {Choice("s", (("a",), (), (), (), ("b",))): 1, Choice("s", ((), (), ("b",), ("a",))): 1}
    assert first_sentence(definition("star", "a b"), both) == (
        "a wins; total scores broke the tie between a and b"
    )


@pytest.mark.parametrize(
    ("rules", "says"),
    [
        ({"quorum": 6}, "c wins; a needed 6 votes over c, but got 5"),
        ({"quorum": "60%"}, "c wins; a needed 6 votes over c, but got 5"),
        ({"majority": "3:1"}, "c wins; a needed 3 to 1 against c, but got 5 to 2"),
        ({"quorum": 5, "majority": "2:1"}, "a wins"),
    ],
)
def test_who_has_missed_the_quorum_or_the_majority_of_schulze(
    rules: dict[str, Any], says: str
) -> None:
    given = definition("schulze", rules=Rules(default_option="c", **rules))
    ballots = {ranked("a c b"): 5, ranked("c a b"): 2}
    assert first_sentence(given, ballots, 10) == says
    text = " ".join(result_text(given, count(given, ballots, CountInputs(eligible=10)), width=200))
    assert "nobody beat every other" not in text


@pytest.mark.long
@pytest.mark.parametrize("method", ["plurality", "approval", "irv", "stv-minneapolis", "schulze"])
def test_a_result_that_names_no_lot_is_the_same_with_each_lot(method: str) -> None:
    random, kind, decided = Random(7), KIND_OF_METHOD[method], 0
    for _ in range(200):
        given = definition(method, "a b c d", seats=1 if method == "irv" else random.randint(1, 3))
        ballots: Counter[Choice] = Counter()
        for _ in range(random.randint(1, 9)):
            ids = random.sample("abcd", random.randint(1, 4))
            chosen_ids = (tuple(ids[: given.contest.seats]),)
            marks = tuple((id,) for id in ids) if kind == "r" else chosen_ids
            ballots[Choice(kind, marks)] += 1
        results = [count(given, ballots, CountInputs(lot=lot)) for lot in "123456"]
        if any("lots were" in headline_with_reason(given, each, "certified") for each in results):
            decided += 1
        else:
            assert len({frozenset(each.winners) for each in results}) == 1
    assert 0 < decided < 200
