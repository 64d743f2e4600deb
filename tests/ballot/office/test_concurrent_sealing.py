"""Sealing creates the first question alone, and the others at the same time."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from ballot.client import CommandTimeout
from ballot.election.messages import CreateElection, Recorded, Refused
from ballot.office.database import OfficeError
from ballot.office.sealing import QUESTIONS_AT_ONCE_MAX, create
from tests.ballot.office.mails import KEY, member, sample_vote, store_with

QUESTIONS = [f"{KEY}-{number}" for number in range(1, 21)]


class Cluster:
    """Notes each command, and which creations were under way when one began."""

    def __init__(self):
        self.running, self.together = set(), []
        self.ids, self.done = {}, set()
        self.silent = self.refusing = ()

    async def check_versions(self, what, *, timeout):
        return None

    async def office(self, key, *, timeout):
        return None

    async def command(self, command, *, timeout):
        key = command.key
        self.ids.setdefault((type(command), key), set()).add(command.command_id)
        if isinstance(command, CreateElection):
            self.running.add(key)
            self.together.append({*self.running})
        await asyncio.sleep(0)  # noqa: TID251  # the others have their turn
        self.running.discard(key)

        if key in self.silent:
            raise CommandTimeout(key=key, seconds=timeout, last="silent")
        if key in self.refusing:
            return Refused("bad_command", "no")
        self.done.add((type(command), key))
        return Recorded(1, 0, 1)

    send = command


@pytest.fixture
def store(tmp_path):
    found = store_with(tmp_path, member(1))
    definition = next(iter(sample_vote().sealed.values()))
    found.save(replace(sample_vote(), sealed=dict.fromkeys(QUESTIONS, definition)))
    return found


def seal(store, cluster):
    asyncio.run(create(store, store.vote(KEY), cluster, cluster))


def test_later_questions_are_created_together_up_to_the_limit(store):
    cluster = Cluster()
    seal(store, cluster)
    assert [each for each in cluster.together if QUESTIONS[0] in each] == [{QUESTIONS[0]}]
    assert QUESTIONS_AT_ONCE_MAX - 1 <= max(map(len, cluster.together)) <= QUESTIONS_AT_ONCE_MAX
    assert len(cluster.done) == 2 * len(QUESTIONS)


def test_an_interrupted_sealing_continues_with_the_same_commands(store):
    cluster = Cluster()
    cluster.silent = QUESTIONS[2:3]
    with pytest.raises(OfficeError, match="safe to try again"):
        seal(store, cluster)
    assert not cluster.running
    assert (CreateElection, QUESTIONS[-1]) not in cluster.ids

    cluster.silent = ()
    seal(store, cluster)
    assert len(cluster.done) == 2 * len(QUESTIONS)
    assert {len(ids) for ids in cluster.ids.values()} == {1}


def test_the_earliest_refused_question_is_named_and_the_vote_stays_sealed(store):
    cluster = Cluster()
    cluster.refusing = QUESTIONS[2:5]
    with pytest.raises(OfficeError, match="Question 3 cannot"):
        seal(store, cluster)
    assert store.vote(KEY).sealed


def test_a_refused_first_question_leaves_no_other_one(store):
    cluster = Cluster()
    cluster.refusing = QUESTIONS[:1]
    with pytest.raises(OfficeError, match="Nothing was sealed"):
        seal(store, cluster)
    assert [*cluster.ids] == [(CreateElection, QUESTIONS[0])]
