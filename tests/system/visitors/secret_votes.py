"""A secret vote whose officers and members send their commands without a page."""

from __future__ import annotations

import os
from functools import partial
from operator import methodcaller

import msgspec
from msgspec.structs import replace

from ballot.client import new_id
from ballot.election.codes import code_hashes, new_code, normal_code
from ballot.election.envelopes import ballot_id, ballot_text, voter_key
from ballot.election.messages import (
    AddVoters,
    CastEnvelope,
    ConfirmAction,
    CreateElection,
    Definition,
    Holder,
    Officer,
    OpenElection,
    Paper,
    Recorded,
    credential_hash,
    roll_hash,
)
from ballot.election.opening import ENVELOPES, keys_of
from ballot.election.state import Opening
from tests.ballot.samples import definition
from tests.ballot.secret import seal
from tests.system.visitors import waits
from tests.system.visitors.pages import request


def community(url):
    """Returns a community as a definition has it."""
    found = request(f"{url}api/community").json
    return Holder(found["name"], bytes.fromhex(found["public_key"]))


class SecretVote:
    """A vote with a ranked question and a motion. Ann asks, and a second officer confirms.

    Without `motion`, it has only the first question.
    """

    def __init__(self, cluster, members, officers=("Ann",), *, motion=True):
        self.cluster, self.key = cluster, f"secret/{os.urandom(4).hex()}"
        self.codes = [new_code(os.urandom(10)) for _ in range(members)]
        self.keys = (f"{self.key}-1", f"{self.key}-2") if motion else (self.key,)
        self.officers = officers

    @classmethod
    def of_officers(cls, cluster, *keys, codes=()):
        """Returns a vote that officers have sealed on their pages, for `cast` and `results`."""
        vote = cls(cluster, 0)
        vote.keys, vote.codes = keys, codes
        return vote

    def must(self, key, kind, **fields):
        """Carries out an action of the officers for one question."""
        id = new_id()

        async def send(name, kind, fields, elections):
            seen = (await elections.office(key)).changed
            return await elections.command(
                kind(command_id=id, key=key, actor=name, seen=seen, **fields)
            )

        for name in self.officers:
            answer = self.cluster.run(partial(send, name, kind, fields), f"token of {name}")
            assert isinstance(answer, Recorded), answer
            if kind is AddVoters:  # the first list needs no second officer
                break
            kind, fields = ConfirmAction, {}

    def all(self, kind, **fields):
        for key in self.keys:
            self.must(key, kind, **fields)

    def create(self):
        hashes = code_hashes(self.codes, "secret")
        holders = tuple(map(community, self.cluster.sites.urls.values()))
        for key, method in zip(self.keys, ("irv", "motion"), strict=False):
            what = replace(
                definition(method, roll="codes"),
                title=f"A question by {method}",
                secrecy="secret",
                paper=Paper(self.key, self.keys, len(hashes), roll_hash(hashes), "Two questions"),
                officers=tuple(Officer(n, credential_hash(f"token of {n}")) for n in self.officers),
                holders=holders,
            )
            command = CreateElection(command_id=new_id(), key=key, actor="Ann", definition=what)
            answer = self.cluster.run(methodcaller("command", command))
            assert isinstance(answer, Recorded), answer
            self.must(key, AddVoters, credentials=hashes)

    def open(self):
        """Opens voting when all four communities have their keys. Returns itself."""
        self.create()
        waits.keys_exchanged(self.cluster, self.keys)
        self.all(OpenElection)
        return self

    def cast(self, marks, codes=None):
        """Casts a ballot for each code, as a browser does. `marks` has those of each question."""

        async def cast_all(cluster):
            for number, key in enumerate(self.keys):
                answer = await cluster.projection(key, ENVELOPES)
                sealed = (await cluster.projection(key, "definition")).value
                opening = msgspec.convert(answer.value, Opening, strict=False)
                keys = keys_of(key, msgspec.convert(sealed, Definition, strict=False), opening)
                for code in codes or self.codes:
                    envelope = seal(keys, code, marks[number], key)
                    id, voter = ballot_id(envelope), voter_key(normal_code(code))
                    command = CastEnvelope(
                        command_id=id,
                        key=key,
                        actor="voter",
                        envelope=envelope,
                        voter=voter.public_key().public_bytes_raw(),
                        signature=voter.sign(ballot_text(key, b"", id)),
                    )
                    answer = await cluster.command(command)
                    assert isinstance(answer, Recorded), answer

        self.cluster.run(cast_all)

    def results(self):
        """Returns the results, as soon as the envelopes are open."""
        waits.closed(self.cluster, self.keys)
        outcomes = (methodcaller("outcome", key, count=True) for key in self.keys)
        return [self.cluster.run(each).result for each in outcomes]
