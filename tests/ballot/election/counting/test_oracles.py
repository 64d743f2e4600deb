"""Other libraries count the same ballots. Their rules agree with ours where there is no tie."""

from __future__ import annotations

import itertools
from random import Random
from typing import Any

import pytest

from ballot.election.counting.result import Result
from ballot.election.counting.tally import count
from ballot.election.messages import Choice, Rules
from ballot.election.scores import scores_to_choice
from tests.ballot.samples import contest, definition

CANDIDATES = "abcde"
ELECTIONS = 150
"""Random elections for each library."""

COMPARED_MIN = 20
"""Elections without a tie, so that a test compares something."""

Rankings = dict[tuple[str, ...], int]


def rankings(seed: int) -> Rankings:
    """A few hundred ballots, so that ties are rare."""
    random = Random(seed)
    orders = {
        tuple(random.sample(CANDIDATES, random.randint(1, len(CANDIDATES)))) for _ in range(9)
    }
    return {order: random.randint(1, 99) for order in sorted(orders)}


def counted(method: str, ballots: Rankings, seats: int = 1) -> Result | None:
    """Our result, or None if there was a tie, or nearly one: others do not cut decimals."""
    what = definition(method, " ".join(CANDIDATES), seats=seats, rules=Rules(overvote="skip"))
    choices = {Choice("r", tuple((c,) for c in order)): n for order, n in ballots.items()}
    result = count(what, choices)
    for round_ in result.rounds:
        votes = sorted(v for c, v in round_.tally.items() if v)
        if any(b - a < 1 for a, b in itertools.pairwise(votes)):
            return None
    return None if result.ties else result


@pytest.mark.long
def test_irv_as_pyrankvote_counts_it() -> None:
    pyrankvote = pytest.importorskip("pyrankvote")
    people = {c: pyrankvote.Candidate(c) for c in CANDIDATES}
    compared = 0
    for seed in range(ELECTIONS):
        ballots = rankings(seed)
        ours = counted("irv", ballots)
        if ours is None:
            continue
        papers = [
            pyrankvote.Ballot(ranked_candidates=[people[c] for c in order])
            for order, n in ballots.items()
            for _ in range(n)
        ]
        theirs = pyrankvote.instant_runoff_voting(list(people.values()), papers)
        assert ours.winners == tuple(c.name for c in theirs.get_winners()), ballots
        compared += 1
    assert compared > COMPARED_MIN


@pytest.mark.long
@pytest.mark.parametrize("method", ["stv-scottish-wigm", "stv-portland"])
def test_stv_as_votelib_counts_it(method: str) -> None:
    sequential: Any = pytest.importorskip("votelib.evaluate.sequential")
    evaluator = sequential.TransferableVoteSelector(transferer="Gregory", quota_function="droop")
    compared = 0
    for seed in range(ELECTIONS):
        ballots = rankings(seed)
        ours = counted(method, ballots, seats=2)
        if ours is not None:
            assert set(ours.winners) == set(evaluator.evaluate(ballots, 2)), ballots
            compared += 1
    assert compared > COMPARED_MIN


def test_schulze_as_votelib_counts_it() -> None:
    condorcet: Any = pytest.importorskip("votelib.evaluate.condorcet")
    convert: Any = pytest.importorskip("votelib.convert")
    converter = convert.RankedToCondorcetVotes()
    compared = 0
    for seed in range(ELECTIONS):
        ballots = rankings(seed)
        ours = counted("schulze", ballots)
        pairs = converter.convert(ballots)
        defeats = [n for (a, b), n in pairs.items() if n > pairs.get((b, a), 0)]
        # Where defeats are equally strong, votelib does not look at their opposition.
        if ours is not None and len(set(defeats)) == len(defeats):
            assert list(ours.winners) == condorcet.Schulze().evaluate(pairs, 1), ballots
            compared += 1
    assert compared > COMPARED_MIN


def test_star_as_starvote_counts_it() -> None:
    starvote = pytest.importorskip("starvote")
    where = contest("star", " ".join(CANDIDATES))
    by_rule = 0
    for seed in range(ELECTIONS):
        random = Random(seed)
        ballots = [{c: random.randint(0, 5) for c in CANDIDATES} for _ in range(6)]
        choices: dict[Choice, int] = {}
        for scores in ballots:
            choice = scores_to_choice(scores, where)
            choices[choice] = choices.get(choice, 0) + 1
        ours = count(definition("star", " ".join(CANDIDATES)), choices)
        by_rule += any(tie.by != "lot" for tie in ours.ties)
        if all(tie.by != "lot" for tie in ours.ties):
            assert [*ours.winners] == starvote.star_voting(ballots, tiebreaker=None), ballots
    assert by_rule
