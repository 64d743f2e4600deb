"""A vote that cannot be created is not sealed, and its members get other codes the next time."""

from __future__ import annotations

import asyncio

import pytest

from ballot.election.messages import Refused
from ballot.office.database import OfficeError
from ballot.office.sealing import create
from tests.ballot.office.mails import KEY, member, sample_vote, store_with


class Cluster:
    """Refuses each election because it exists. If its record was lost, nobody can read it."""

    def __init__(self, is_lost):
        self.is_lost = is_lost

    async def projection(self, key, *, timeout):
        return Refused("no_such_election", "create it first") if self.is_lost else object()

    async def check_versions(self, what, *, timeout):
        return None

    async def command(self, command, *, timeout):
        return Refused("election_exists", f"{command.key}: any words")

    send = command


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_lost_record_takes_no_links_from_members(tmp_path, is_lost):
    store = store_with(tmp_path, member(1))
    store.save(sample_vote())
    refusing = Cluster(is_lost)
    with pytest.raises(OfficeError, match="Nothing was sealed"):
        asyncio.run(create(store, sample_vote(), refusing, refusing))
    assert bool(store.vote(KEY).sealed) == is_lost
