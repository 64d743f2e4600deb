"""The judge of the status passes today's code, and fails if a rule is planted that is wrong."""

from __future__ import annotations

import pytest

from otp.telemetry.health import KINDS
from tests.simulation.cluster.lasting import LastingWorld
from tests.simulation.cluster.machine import NAMES
from tests.simulation.cluster.world import run

SEEDS = [*range(2), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 40))]


@pytest.mark.parametrize("seed", SEEDS)
def test_all_is_well_is_true_and_returns_after_the_repair(seed):
    problem = run(seed, kind=LastingWorld).problem
    assert problem is None, "see `python -m tests.simulation.cluster --lasting --trace --seed`"


def problem_with(fault, part):
    def script(world):
        world.boot()
        world.begin(fault, NAMES)
        world.watch()
        world.repair()

    return run(0, script, parts=[part], kind=LastingWorld).problem


@pytest.mark.parametrize(
    ("rule", "fault", "part", "missed"),
    [
        ("unreachable_member", "firewall", "beat", "beat cannot be reached"),
        ("overdue_job", "job_hangs", "job", "has exceeded its success_within"),
        pytest.param("lease", "no_store", "rooms", "red does not run", marks=pytest.mark.long),
    ],
)
def test_the_judge_notices_a_missing_rule(monkeypatch, rule, fault, part, missed):
    assert problem_with(fault, part) is None
    monkeypatch.setitem(KINDS, rule, lambda facts: ())  # a deleted key would return at the end
    assert missed in problem_with(fault, part)


@pytest.mark.long
def test_the_judge_notices_a_warning_that_never_ends(monkeypatch):
    rule = KINDS["lease"]
    seen = []

    def never_forgets(facts):
        seen.extend(rule(facts))
        return seen[:1]

    monkeypatch.setitem(KINDS, "lease", never_forgets)
    assert "after the repair" in problem_with("no_store", "beat")
