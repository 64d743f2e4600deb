"""Members who vote by HTTP, and a vote with two questions for them."""

from __future__ import annotations

import os
import random
import time
from collections import Counter
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from ballot.client import Elections, new_id
from ballot.cluster.topology import MemberList, place
from ballot.election.codes import code_hashes, new_code
from ballot.election.messages import (
    AddVoters,
    CreateElection,
    ExtendElection,
    OpenElection,
    Paper,
    Recorded,
    roll_hash,
)
from ballot.requests import GROUP, HOST, slug
from ballot.web.voting import voter_texts as texts
from tests.ballot.samples import definition
from tests.system.elections.clusters import AnyCluster
from tests.system.visitors import waits
from tests.system.visitors.pages import ballot_page, hidden

CANDIDATES, ANSWERS = "abc", ("yes", "no", "abstain")


def cast(site: str, key: str, code: str, choices: Mapping[str, str]) -> str:
    """Checks a ballot and casts it, at the address of a site. Returns the page with the check."""
    check = ballot_page(site, key, {"code": code, **choices, "action": "check"})
    assert texts.IS_THIS_IT in check.page, check.text
    done = ballot_page(site, key, {**hidden(check.page), "action": "cast"})
    assert texts.IN_THE_BOX in done.page, done.text
    return check.page


class Box:
    """A vote with a ranked question and a motion, and what its members were told."""

    def __init__(self, cluster: AnyCluster, key: str = "") -> None:
        self.cluster, self.key = cluster, key or f"vote/{os.urandom(4).hex()}"
        self.keys = (f"{self.key}-1", f"{self.key}-2")
        self.urls = [*cluster.sites.urls.values()]
        self.codes: list[str] = []
        self.confirmed: dict[str, tuple[str, str]] = {}
        """By code: the first choice and the answer that the member saw in the box last."""

    def open(self, members: int) -> Box:
        """Creates the vote without officers, and opens it. Returns itself."""
        self.codes = [new_code(os.urandom(10)) for _ in range(members)]
        hashes = code_hashes(self.codes, "named")
        paper = Paper(self.key, self.keys, len(hashes), roll_hash(hashes), "Two questions")
        for key, method in zip(self.keys, ("irv", "motion"), strict=True):
            what = replace(definition(method, roll="codes"), paper=paper)
            self.must(key, CreateElection, definition=what)
            self.must(key, AddVoters, credentials=hashes)
            self.must(key, OpenElection)
        return self

    def must(self, key: str, kind: Any, **fields: Any) -> None:
        command = kind(command_id=new_id(), key=key, actor="officer", **fields)
        answer = self.cluster.run(lambda elections: elections.command(command))
        assert isinstance(answer, Recorded), answer

    def close_by_schedule(self) -> None:
        """Chooses a closing time, and waits until the writers have closed both questions."""
        for key in self.keys:
            self.must(key, ExtendElection, closes=int(time.time() * 1000) + 300)
        waits.closed(self.cluster, self.keys)

    def check(self) -> None:
        """The results must equal a count by hand of what the members were told."""

        async def results(elections: Elections) -> list[Any]:
            return [(await elections.outcome(key, count=True)).result for key in self.keys]

        first, motion = self.cluster.run(results)
        by_hand = [Counter(column) for column in zip(*self.confirmed.values(), strict=True)]
        assert first.ballots == motion.ballots == len(self.confirmed)
        assert Counter(first.rounds[0].tally) == by_hand[0]
        assert Counter(motion.tally or {}) == by_hand[1]

    def kill_all_kinds(self, site: str) -> None:
        """Kills a site, the writer of one question, and the node of the other one's writer."""
        nodes = MemberList(tuple(self.cluster.nodes), 1)
        first, second = (place(nodes, key)[0] for key in self.keys)
        self.cluster.kill(HOST, f"sites/{site}")
        self.cluster.kill(first, f"{GROUP}/{slug(self.keys[0])}/copy")
        self.cluster.kill(HOST, f"nodes/{second}")


class Member:
    """Votes by HTTP. Sends a request again, at any site, until it has an answer."""

    def __init__(self, box: Box, code: str, seed: int) -> None:
        self.box, self.code, self.rng = box, code, random.Random(seed)
        self.sent: list[dict[str, str]] = []

    def send(self, form: Mapping[str, str] | None, wanted: str) -> str:
        """Returns the first page that a site answers, which must have this text."""
        box = self.box
        answer = waits.answered(lambda: ballot_page(self.rng.choice(box.urls), box.key, form))
        assert wanted in answer.page, answer.text
        return answer.page

    def vote(self) -> None:
        first, answer = self.rng.choice(CANDIDATES), self.rng.choice(ANSWERS)
        form = {"code": self.code, f"q1.{first}": "1", "q2": answer, "action": "check"}
        ballot = {**hidden(self.send(form, texts.IS_THIS_IT)), "action": "cast"}
        self.sent.append(ballot)
        self.send(ballot, texts.IN_THE_BOX)
        self.box.confirmed[self.code] = first, answer

    def repeat_late(self) -> None:
        """A browser or a proxy sends an old request once more."""
        for ballot in self.sent[:-1]:
            self.send(ballot, texts.OTHER_COUNTS)

    def live(self) -> None:
        for _ in range(self.rng.choice((1, 2, 3))):
            self.vote()
            self.repeat_late()
