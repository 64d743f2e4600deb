"""Runs seeds whose faults last, and checks that they detect the bugs which short faults miss."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation import watchdog
from tests.simulation.course import SHORT, Course
from tests.simulation.history import Violation
from tests.simulation.lasting_mutants import MUTANTS
from tests.simulation.runs import run
from tests.simulation.world import World

CI_SEEDS = range(500)
"""Those of `make simulate` in CI."""
DETECTED_BY = {
    "a transfer never goes back": (13, "does not converge"),
    "an empty copy takes the incarnation in the record (R8)": (39, "two lives"),
    "a deposed writer follows with uncommitted entries": (1, ""),
    "the members change while a hand-over is owed": (40, "endless loop"),
}
"""A seed, and a part of what it reports. It only saves time: if it fails to, all are tried."""
EVENTS = (
    *("isolation", "store away", "slow store", "late hand-over", "orphan entries"),
    *("node lost", "node back", "silence"),
)


def test_seeds_draw_short_and_lasting_faults_with_and_without_silence() -> None:
    drawn = Counter(Course.drawn(seed, None) for seed in CI_SEEDS)

    assert len(drawn) == 6
    assert drawn[SHORT] > len(CI_SEEDS) / 4
    assert drawn[Course(lasting=True, exact=True, silent=True)] > len(CI_SEEDS) / 5


@pytest.mark.long
def test_each_lasting_fault_happens() -> None:
    missing = {*EVENTS}
    for seed in range(50):
        result = run(seed, lasting=True)
        assert result.problem is None, f"--seed {seed} --lasting --trace: {result.problem}"
        missing -= {*result.counts}
        if not missing:
            break
    assert missing == set()


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_a_seed_of_ci_detects_each_bug(name: str) -> None:
    first, text = DETECTED_BY[name]
    problems = (run(seed, MUTANTS[name]).problem for seed in (first, *CI_SEEDS))
    assert any(problem and text in problem for problem in problems)


def test_a_successor_takes_over_if_a_replaced_writer_has_lost_its_hand_over() -> None:
    """The followers monitor the writer's replacement, and only the empty copies read the record."""
    assert run(704130844).problem is None


def test_a_process_that_never_returns_fails_its_run(monkeypatch: pytest.MonkeyPatch) -> None:
    def spin() -> None:
        while True:
            pass

    monkeypatch.setattr(watchdog, "CPU_SECONDS", 0.02)
    world = World(1)
    world.after(0.0, spin)

    with pytest.raises(Violation, match="endless loop"):
        world.run(1.0)
