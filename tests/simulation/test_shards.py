"""Runs the simulator with a shard as the user of the log, and with each rule of a shard broken."""

from __future__ import annotations

import pytest

from tests.simulation.shard_mutants import MUTANTS
from tests.simulation.shard_runs import run
from tests.simulation.world import CHANGING

EVENTS = ("answered deposit", "answered read", "refused", "transfer sent", "timer sent")
"""What must happen at least once, also in the quick runs."""
FAULTS = (
    "front crash",
    "late batch",
    "repeated batch",
    "lost reply",
    "slow method",
    "no answer",
    "call for later raises",
    "failed calls retried",
    "answered forget",
)
TRIMS = tuple(
    f"{fault} during {moment}"
    for fault in ("kill", "power cut")
    for moment in ("an early sweep", "an urgent sweep", "a trim")
)
"""What the long runs with a single copy must show."""
MOVES = (
    *("follower begins later", "writer begins later", "empty copy begins later"),
    *(
        "HandOver",
        "other members",
        "wipe",
        "cut off",
        "relayed",
        "old transfer repeated",
        "call for later ends on a follower",
    ),
)
"""What the long runs with several copies must show."""
SEEDS_MAX = 400
"""Random runs that detect each broken rule. Most need fewer than twenty."""
FIRST_SEEDS = {
    "a repeated call does not say so": 50,
    "the barrier leaves the changed rows behind": 92,
    "the clock of the log runs during a method": 294,
    "a session has no floor": 10,
    "reads without a confirmation": 8,
    "ordered calls do not wait for each other": 5,
    "a call that raises is thrown away": 3,
    "a former writer saves an answer": 82,
    "keeps its rows after Trimmed": 3,
    "a writer spins while it has no room for a turn": 20,
}
"""Seeds that detect the rarer ones. They only save time: if one fails to, all are tried."""
QUICK = {
    "no sessions",
    "no request ids",
    "replies before the commit",
    "calls for later before the commit",
    "trims before the mark is committed",
}
"""Those that almost every seed detects."""


def missing_events(copies: int | str, events: tuple[str, ...], seeds: range) -> set[str]:
    """Runs seeds until all events have happened. `make simulate` runs many more."""
    missing = {*events}
    for seed in seeds:
        result = run(seed, copies=copies, far=False, lasting=False)
        replay = f"--user shards --seed {seed} --copies {copies} --no-far --no-lasting --trace"
        assert result.problem is None, f"{replay}: {result.problem}"
        missing -= {*result.counts}
        if not missing:
            break
    return missing


@pytest.mark.parametrize("copies", [1, 3, 5, CHANGING])
def test_every_guarantee_holds_for_shards(copies: int | str) -> None:
    assert missing_events(copies, EVENTS, range(1)) == set()


@pytest.mark.long
@pytest.mark.parametrize(
    ("copies", "events"), [(1, FAULTS + TRIMS), (3, FAULTS + MOVES)], ids=["1", "3"]
)
def test_each_fault_happens(copies: int, events: tuple[str, ...]) -> None:
    assert missing_events(copies, events, range(1, 40)) == set()


@pytest.mark.long
def test_a_seed_reproduces_its_run() -> None:
    one, two = run(7, copies=1, tracing=True), run(7, copies=1, tracing=True)
    assert one == two
    assert len(one.trace) > 100


@pytest.mark.parametrize(
    "name", [n if n in QUICK else pytest.param(n, marks=pytest.mark.long) for n in MUTANTS]
)
def test_each_broken_rule_is_detected(name: str) -> None:
    seeds = sorted(range(SEEDS_MAX), key=lambda seed: seed != FIRST_SEEDS.get(name))
    problems = (
        run(seed, MUTANTS[name], copies=3, far=False, lasting=False).problem for seed in seeds
    )
    assert next(filter(None, problems), "").startswith("Violation")


def test_each_named_mutant_exists() -> None:
    assert {*QUICK, *FIRST_SEEDS}.issubset(MUTANTS)
