"""Whose figures `ballot status` shows."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from ballot.cli.status import _figures
from ballot.client import CommandTimeout
from ballot.election.projections import Figures
from ballot.requests import Outcome


@pytest.mark.parametrize(("has_writer", "ballots"), [(True, 3), (False, 2)])
def test_a_late_follower_is_asked_only_without_a_writer(has_writer, ballots):
    async def outcome(key, timeout):
        if not has_writer:
            raise CommandTimeout(key=key, seconds=timeout, last="no writer")
        return Outcome(Figures("open", casted_ballots=3))

    async def projection(key, timeout):
        return SimpleNamespace(value=msgspec.to_builtins(Figures("open", casted_ballots=2)))

    session = SimpleNamespace(elections=SimpleNamespace(outcome=outcome, projection=projection))
    found = asyncio.run(_figures(session, "lake/site", 1.0))
    assert found == msgspec.to_builtins(Figures("open", casted_ballots=ballots))
