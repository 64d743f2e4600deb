"""A member votes in a real cluster, and the site of the officers sends a mail about it."""

from __future__ import annotations

import asyncio
import os

import pytest
from msgspec.structs import replace

from ballot.client import Elections, new_id
from ballot.election.codes import code_hash, normal_code
from ballot.election.messages import (
    AddVoters,
    Ballot,
    CastBallot,
    CloseElection,
    CreateElection,
    InvalidateElection,
    OpenElection,
    Paper,
    Recorded,
    roll_hash,
)
from ballot.office import background
from ballot.office.database import OfficeStore
from ballot.office.mail import smtp
from otp.testing import eventually
from tests.ballot.office.mails import SITES, Inbox, member, sample_vote, serving
from tests.ballot.samples import chosen, definition
from tests.system.elections.clusters import SHARED

pytestmark = SHARED


def test_a_ballot_gets_a_mail_and_the_end_of_the_vote_is_seen(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(background, "WATCH_SECONDS", 0.05)
    monkeypatch.setattr(smtp, "POLL_SECONDS", 0.01)
    key, members = f"mails/{os.urandom(4).hex()}", (member(1), member(2))
    hashes = tuple(code_hash(each.code) for each in members)
    paper = Paper(key, (key,), len(hashes), roll_hash(hashes))
    sealed = replace(definition("motion", roll="codes"), paper=paper)
    store = OfficeStore(tmp_path / "office-CA.sqlite")
    store.save(sample_vote(key=key, sealed={key: sealed}))
    store.save_members(key, members)
    folders = [cluster.socket_dir(node) for node in cluster.nodes]
    inbox = Inbox()

    async def vote():
        async def must(kind, **fields):
            command = kind(command_id=new_id(), key=key, actor="officer", **fields)
            assert isinstance(answer := await elections.command(command), Recorded), answer

        async with (
            serving(inbox) as server,
            Elections(folders, token=cluster.token) as elections,
        ):
            office = background.run_office(store, lambda: folders, cluster.token, SITES, server)
            running = asyncio.create_task(office)
            await must(CreateElection, definition=sealed)
            await must(AddVoters, credentials=hashes)
            await must(OpenElection)
            ballot = Ballot(normal_code(members[1].code), chosen("v", ["yes"]))
            await must(CastBallot, ballot=ballot)
            await asyncio.to_thread(eventually, lambda: inbox.mails)
            await must(CloseElection)
            await must(InvalidateElection)
            seen = OfficeStore(store.file)  # a connection for the other thread
            await asyncio.to_thread(eventually, lambda: seen.vote(key).ended_at)
            running.cancel()
            with pytest.raises(asyncio.CancelledError):
                await running

    asyncio.run(vote())
    assert inbox.addresses() == ["2@lake.example"]
    assert "is in the box" in inbox.mails[0]["subject"]
    assert [bool(each.voted_at) for each in store.members(key)] == [False, True]
