"""A site whose officers, members and votes have odd names, for tests of its pages."""

from __future__ import annotations

import asyncio
import math
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import CountInputs, count
from ballot.election.history import Change
from ballot.election.messages import Officer, Paper, Recorded, SendMails, credential_hash
from ballot.election.projections import Figures
from ballot.election.state import Election
from ballot.office import sessions
from ballot.office.clock import now_ms
from ballot.office.database import Mailing
from ballot.office.draft.form import DraftForm, QuestionForm
from ballot.requests import OfficeStatus
from ballot.web.audit.audited_log import with_log
from ballot.web.base import jobs
from ballot.web.base.api_types import Count
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.results import count_job, export_job
from otp.replication.messages import Record
from tests.ballot.office.mails import SITES, member, sample_vote, store_with
from tests.ballot.samples import chosen, definition

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.web.app import application
from ballot.web.office.context import Office

BACKWARDS, SHOWN = "\u202e", "[U+202E]"
TOKEN, DRAFT, OPEN, CLOSED = "Ann's token", "lake/draft", "lake/open", "lake/closed"
RECORD = Record(1, "CA-A-1", ("CA-A-1",), "active", None, 1, "x")
ANN, BEN = f"Ann{BACKWARDS}", f"Ben{BACKWARDS}"
BALLOTS = {chosen("v", "a"): 3, chosen("v", "b"): 1}


def evil(text):
    return f"{text}{BACKWARDS} 25 votes"


def sealed(key):
    what = definition("plurality", roll="codes")
    people = tuple(
        replace(c, name=evil(c.name), about=evil("about")) for c in what.contest.candidates
    )
    return replace(
        what,
        title=evil("Title"),
        about=evil("About"),
        contest=replace(what.contest, candidates=people),
        paper=Paper(key, (key,), 2, b"", evil("Paper")),
    )


MAIL = Mailing(
    (b"7" * 16).hex(),
    "invitation",
    evil("Subject"),
    f"Dear {{name}},\n\nhttps://elsewhere.example/?{{code}}\n{evil('{link}')}\n",
)


class Cluster:
    """Answers the officers' pages. An invitation with another text waits for Ben."""

    async def office(self, key, codes=(), *, timeout):
        mail = SendMails(
            command_id=bytes.fromhex(MAIL.id),
            key=key,
            actor=BEN,
            reason=evil("why"),
            mail=MAIL.kind,
            members=2,
            subject=MAIL.subject,
            text=MAIL.text,
        )
        officers = tuple(Officer(name, credential_hash(name)) for name in (ANN, BEN))
        status = "open" if key == OPEN else "closed"
        return OfficeStatus(status, 5, True, 0, officers, (mail,), tuple(b"" for _ in codes))

    async def command(self, command, *, timeout):
        return Recorded(1, 0, 1)


@contextmanager
def odd_site(folder):
    """The browser of Ann at a site with a draft, an open vote and a closed one."""
    with pytest.MonkeyPatch.context() as patch:

        async def count_ballots(job, *arguments, kind=""):
            if job is not with_log:
                return job(*arguments)
            copy, job, *arguments = arguments
            what = sealed(copy.key)
            result = count(what, BALLOTS, CountInputs(lot="seed"))
            if job is export_job.ballot_file:
                election = Election(choices=dict.fromkeys(BALLOTS, 0), counts=[4])
                patch.setattr(export_job, "result_of_log", lambda _: (result, ""))
                return job(SimpleNamespace(definition=what, election=election), *arguments)
            how = Count("CA", copy.node, 1, "", "", 0)
            return count_job.counted(copy.key, "closed", how, what, result)

        async def history(reader, key):
            asked = {"asks_for": "mails_sent", "mail": "invitation", "members": 2}
            return [Change(1, "a", 5, "action_requested", (ANN,), reason=evil("why"), **asked)]

        async def nothing(*_):
            return None

        @asynccontextmanager
        async def elections(office, token):
            yield Cluster()

        patch.setattr(jobs, "run", count_ballots)
        patch.setattr(ClusterReader, "run", lambda _: asyncio.Event().wait())  # there is no cluster
        patch.setattr(ClusterReader, "copy", nothing)
        patch.setattr(ClusterReader, "history", history)
        patch.setattr(Office, "elections", elections)
        reader = ClusterReader("CA", folder)
        reader.connected, reader.folders = True, ("a node",)
        members = [replace(member(n, evil("Zoe")), wrong=n == 1) for n in (1, 2)]
        store = store_with(folder, *members)
        question = QuestionForm(
            title=evil("Title"), about=evil("About"), method="irv", candidates=f"{evil('A')}\nB\nC"
        )
        paper = DraftForm(
            title=evil("Paper"),
            about=evil("About"),
            contact="x@lake.example",
            questions=(question,),
        )
        store.save(sample_vote(key=DRAFT, sealed={}, paper=paper, paper_by=ANN))
        store.save_members(DRAFT, members)
        for key, status in ((OPEN, "open"), (CLOSED, "closed")):
            figures = Figures(status, casted_ballots=4)
            reader._known[key] = KnownElection(
                key, RECORD, sealed(key), figures, node="CA-A-1", read_at=math.inf
            )
            vote = sample_vote(key=key, sealed={key: sealed(key)}, paper=paper, contact=evil("me"))
            store.save(replace(vote, backup_at=1, mailings=(MAIL,)))
            store.save_members(key, members)
        store.set_officer(Officer(ANN, credential_hash(TOKEN)))
        store.set_officer(Officer(BEN, credential_hash("Ben's token")))
        session = sessions.begin(store, TOKEN, now_ms())
        office = Office(reader, dict(zip(("CA", "MI"), SITES, strict=True)), store=store)
        with TestClient(application(reader, office=office), base_url="http://127.0.0.1") as client:
            client.cookies.set(office.cookie, session)
            yield client
