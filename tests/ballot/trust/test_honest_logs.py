"""The audit accepts whatever an honest writer records: a false alarm would stop a vote."""

from __future__ import annotations

import asyncio
import random
from typing import get_args

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

pytest.importorskip("litestar")

from ballot.election import messages as m
from ballot.election.audit import COMMANDS, REQUESTS
from ballot.election.officers import SCHEDULE
from ballot.election.rules import scheduled
from tests.ballot.samples import KEY, command, definition
from tests.ballot.secret import audit
from tests.ballot.trust.dishonest import likely
from tests.ballot.trust.made_up import Inventor
from tests.ballot.trust.world import CODES, World


class Busy(World):
    """Between the steps of the script, people send all kinds of commands."""

    def __init__(self, seed):
        super().__init__(seed)
        self._noise = random.Random(seed)

    def write(self, event):
        self.append(event)
        self.noise(30)

    def noise(self, tries):
        values = likely(self) | {m.Ballot: self._ballots()}
        invent = Inventor(self._noise, lambda: values)
        for _ in range(tries):
            made = replace(invent.any_of(m.Command), seen=self.state.changed)
            ends_early = isinstance(made, m.InvalidateElection) and self.state.status != "closed"
            if made.actor == SCHEDULE or ends_early:  # the writer takes the first from nobody
                made = scheduled(self.state, self.now)
            if made is not None and (event := self.event_of(made)) is not None:
                self.append(event)
                values |= likely(self)

    def _ballots(self):
        return [m.Ballot(code, m.Choice("v", (("a",),))) for code in CODES]


def test_each_event_has_its_command():
    assert {*get_args(m.Event)} == {*COMMANDS, *REQUESTS}


async def held(world):
    with world.running():
        await world.hold()
    return world


@settings(deadline=None)
@given(st.integers(0, 1 << 32))
def test_votes_with_any_commands_in_between(seed):
    world = asyncio.run(held(Busy(seed)))
    assert audit(KEY, world.log) == world.state


@pytest.mark.long
@pytest.mark.parametrize("roll", ["open", "listed", "codes"])
@settings(deadline=None, max_examples=settings().max_examples // 4)
@given(st.integers(0, 1 << 32))
def test_elections_without_officers(roll, seed):
    world = Busy(seed)
    world.secrecy = "named"
    with world.running():
        create = command(m.CreateElection, definition=definition("plurality", roll=roll))
        world.append(world.event_of(create))
        world.noise(400)
    assert audit(KEY, world.log) == world.state


@pytest.mark.long
@pytest.mark.very_long
def test_these_logs_have_all_kinds_of_events():
    missing = {*get_args(m.Event)}
    for seed in range(2_000):  # few busy votes reach their end, where ties and skips are
        world = Busy(seed) if seed % 4 == 0 else World(seed, "named" if seed % 2 else "secret")
        asyncio.run(held(world))
        asyncio.run(world.officer(m.InvalidateElection))
        assert audit(KEY, world.log) == world.state
        if not (missing := missing - {*map(type, world.log)}):
            return
    pytest.fail(f"no log has {missing}")
