"""Runs the simulator with a shard whose keys defer jobs."""

from __future__ import annotations

import pytest

from otp.durable.state import outcomes
from otp.durable.state.attempt import Attempt
from otp.durable.state.outbox import Outbox
from tests.simulation.job_world import run

EVENTS = {"job adopted", "run cancelled", "crash alone", "shared crash", "node lost"}
SEEDS_MAX = 20


@pytest.mark.parametrize("copies", [1, 3])
@pytest.mark.parametrize("seeds", [1, pytest.param(SEEDS_MAX, marks=pytest.mark.long)])
def test_jobs_keep_their_rules(copies, seeds):
    seen = set()
    for seed in range(seeds):
        result = run(seed, copies=copies)
        assert result.problem is None, f"seed {seed}"
        seen |= {*result.counts}
    assert seeds < SEEDS_MAX or seen >= EVENTS


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "name", "broken"),
    [
        (Outbox, "adopt", lambda *_: False),
        (outcomes, "forget", lambda *_: False),
        (Attempt, "counts", lambda self, _: self.error is not None),
    ],
)
def test_a_broken_rule_is_detected(monkeypatch, owner, name, broken):
    monkeypatch.setattr(owner, name, broken)
    assert any(run(seed, copies=1).problem for seed in range(SEEDS_MAX))
