"""Simulates elections that sleep, and checks that the simulator detects each broken rule."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from ballot import waking
from ballot.actors import sleep_scheduler
from ballot.actors.commands import Commands
from ballot.actors.election_copy import ElectionCopy
from otp.copies.directory import Directory
from otp.replication.follower import FollowerMachine
from tests.simulation.runs import Change
from tests.simulation.sleep_runs import run
from tests.simulation.sleep_world import SleepHost

EVENTS = ("asleep", "woken by a command", "woken by a copy", "manager: check", "manager: wake")
ANSWERS = tuple(f"sleeper: {kind}" for kind in ("Outcome", "Projected", "Recorded", "Refused"))
RARE_EVENTS = ("asleep without a copy", "read without the record store", "sleeper: Retry")
SEEDS_MAX = 300
"""Runs that detect each broken rule. Most need one."""


def _goes_on_writing(self: Any, record: Any, last: Any, away: Any) -> None:
    follow, self._follow = self._follow, lambda messages: None
    _FALL_ASLEEP(self, record, last, away)
    self._follow = follow


def _trusts_its_record(self: Any) -> None:
    self.later(0.0, lambda: self.copy.sleep_confirmed(self.copy.asleep))


_FALL_ASLEEP = ElectionCopy.fall_asleep
MUTANTS = {
    "the writer goes on after its request (R18)": Change(
        ElectionCopy, "fall_asleep", _goes_on_writing
    ),
    "a reader does not ask the record store": Change(
        SleepHost, "confirm_sleep", _trusts_its_record
    ),
    "a copy that is behind answers": Change(
        FollowerMachine,
        "asleep",
        property(lambda self: (self.copy.voter and self.candidate.asleep) or None),
    ),
    "any journal makes a voter": Change(FollowerMachine, "_lacks_the_end", lambda *_: False),
    "an incomplete copy wakes nothing": Change(FollowerMachine, "_wake", lambda *_: None),
    "each request wakes": Change(Commands, "answer_asleep", lambda *_: False),
    "no wait for the journals": Change(sleep_scheduler, "journals_suffice", lambda *_: True),
    "it wakes without most copies": Change(waking, "may_wake", lambda *args: args[-1](True)),
    "a sleeper never moves": Change(Directory, "is_misplaced", lambda *_: False),
}


@pytest.mark.parametrize(
    ("seeds", "events"),
    [
        pytest.param(range(3), EVENTS + ANSWERS, id="quick"),
        pytest.param(
            range(3, 60),
            EVENTS + RARE_EVENTS,
            id="long",
            marks=[pytest.mark.long, pytest.mark.very_long],
        ),
    ],
)
def test_sleep_keeps_every_guarantee(seeds: range, events: tuple[str, ...]) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds:
        result = run(seed, far=False, lasting=False)
        assert result.problem is None, (
            f"--user sleepers --seed {seed} --no-far --no-lasting: {result.problem}"
        )
        seen.update(result.counts)
    assert [event for event in events if not seen[event]] == []


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
@pytest.mark.very_long
def test_each_broken_rule_of_sleep_is_detected(name: str) -> None:
    assert any(
        run(seed, (MUTANTS[name],), far=False, lasting=False).problem for seed in range(SEEDS_MAX)
    )
