"""Breaks each rule of the protocol and checks that the simulator detects it."""

from __future__ import annotations

import pytest

from tests.simulation.history import Violation
from tests.simulation.mutants import MUTANTS
from tests.simulation.runs import run
from tests.simulation.schedules import KILLERS, Schedule, forgotten_promise, play, unsaved_entry

SEEDS_MAX = 150
"""Random runs that detect each rule without a schedule. Most need fewer than ten."""
SLOW = {
    "a recovery lets other copies count (R16)",
    "continues the epoch of the process before it (R2)",
}
"""Those that need more."""
NAMES = [pytest.param(name, marks=pytest.mark.long) if name in SLOW else name for name in MUTANTS]


@pytest.mark.parametrize("schedule", [*KILLERS.values(), forgotten_promise, unsaved_entry])
def test_the_correct_rules_pass_every_schedule(schedule: Schedule) -> None:
    play(schedule)


@pytest.mark.parametrize("name", NAMES)
def test_each_broken_rule_is_detected(name: str) -> None:
    if name in KILLERS:
        with pytest.raises(Violation):
            play(KILLERS[name], MUTANTS[name])
    else:
        seeds = range(SEEDS_MAX)
        runs = (
            run(seed, MUTANTS[name], copies=5, trims=False, far=False, lasting=False)
            for seed in seeds
        )
        assert any(result.problem for result in runs)


def test_each_schedule_belongs_to_a_rule() -> None:
    assert set(KILLERS) | SLOW <= set(MUTANTS)
