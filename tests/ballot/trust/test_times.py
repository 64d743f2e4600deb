"""A writer that lies about the time, or has a wrong clock, gets no early result."""

from __future__ import annotations

from pathlib import Path

import pytest

pytest.importorskip("litestar")

from ballot.election import messages as m
from ballot.election.audit import BrokenRule
from ballot.election.opening import ABSENT_MS
from ballot.election.rules import scheduled
from ballot.web.base.jobs import CountError
from ballot.web.secret.open_job import open_envelopes
from ballot.web.secret.opener import KEPT_SECONDS
from tests.ballot.samples import AT, KEY
from tests.ballot.secret import audit
from tests.ballot.trust.test_export import plain
from tests.ballot.trust.test_sites_audit import in_loop
from tests.ballot.trust.world import ABSENT, IN_HALL, MARKS, MINUTE, VOTERS

CLOSES = AT + 2_000 * KEPT_SECONDS


async def opened(world):
    await world.seal(closes=CLOSES)
    await world.open()


async def closed_early(world):
    await opened(world)
    with world.clock_at(CLOSES):
        await world.command(scheduled(world.state, CLOSES))


@in_loop
async def test_envelopes_stay_closed_until_the_own_clock_agrees():
    world = plain()
    with world.running():
        await closed_early(world)
        for world.now in (AT + MINUTE, CLOSES - MINUTE - 1):
            await world.sites_work()
            await world.sites["MI"]._forget(KEY, world.now)
            assert world.log[-1].kind == "election_closed"
        with pytest.raises(CountError, match="too early"):
            await world.task("MI", open_envelopes, "outer", Path("MI"))
        world.now += 1
        await world.sites_work()
        assert await world.is_signed_by("MI")


@pytest.mark.parametrize("kind", ["named", "shares"])
@in_loop
async def test_no_site_signs_until_the_own_clock_agrees(kind):
    world = plain(kind)
    with world.running():
        await closed_early(world)
        assert not await world.is_signed_by("MI")
        world.now = CLOSES - MINUTE
        assert await world.is_signed_by("MI")


@pytest.mark.parametrize("in_hall", [[], IN_HALL])
@in_loop
async def test_nobody_waits_if_officers_close_the_vote_or_count_its_paper(in_hall):
    world = plain("named", in_hall=in_hall)
    with world.running():
        await opened(world)
        await (world.close() if in_hall else world.officer(m.CloseElection))
        assert await world.is_signed_by("MI")


@pytest.mark.long
@in_loop
async def test_waiting_for_the_closing_time_does_not_count_as_absence():
    world = plain()
    with world.running():
        await closed_early(world)
        await world.sites_work()
        with world.clock_at(CLOSES + ABSENT_MS + MINUTE):
            await world.officer(m.SkipCommunity, community="MI")
        for world.now, status in ((CLOSES, "opening"), (CLOSES + ABSENT_MS, "closed")):
            await world.sites_work()
            assert world.state.status == status


@pytest.mark.long
@pytest.mark.parametrize("kind", ["named", "secret"])
@pytest.mark.parametrize("code", [ABSENT, VOTERS[0]])
@in_loop
async def test_a_ballot_after_the_closing_time_breaks_a_rule(kind, code):
    world = plain(kind)
    with world.running():
        await opened(world)
        world.now = CLOSES
        await world.officer(m.ReportDownload, members=8)
        world.append(world.event_of(world.ballot(code, MARKS[0], bytes(16))))
    with pytest.raises(BrokenRule, match="closing time"):
        audit(KEY, world.log)


@in_loop
async def test_an_honest_writer_finishes_its_batch_before_it_closes():
    world = plain("named")
    with world.running():
        await world.seal(closes=CLOSES)
        world.now = CLOSES
        await world.officer(m.OpenElection)
        for number, code in enumerate(VOTERS):
            world.append(world.event_of(world.ballot(code, MARKS[0], bytes([number]) * 16)))
    assert audit(KEY, world.log) == world.state
