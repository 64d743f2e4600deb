"""A site whose officers hold a vote with two questions. Its writers are real, but in memory."""

from __future__ import annotations

import html
import math
import re
from contextlib import asynccontextmanager, contextmanager
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from ballot.actors.commands import Commands
from ballot.actors.ledger import Ledger
from ballot.authorization import Officers
from ballot.client import CommandTimeout, new_id
from ballot.election.counting.tally import CountInputs, count
from ballot.election.history import HISTORY, Change
from ballot.election.messages import Officer, Recorded, credential_hash
from ballot.office import sessions
from ballot.office.background import VoteWatcher
from ballot.office.clock import now_ms
from ballot.office.database import OfficeStore, StoredVote
from ballot.office.draft.form import DraftForm, QuestionForm
from ballot.office.paper_ballots import EnteredBoxes
from ballot.office.sealing import freeze
from ballot.office.steps import Steps
from ballot.requests import GetOffice, GetProjection
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.results.counts import Counts
from tests.ballot.actors.memory_writer import TOKEN, MemoryWriter
from tests.ballot.actors.test_officers import ask
from tests.ballot.office.mails import SITES, member
from tests.ballot.web.sites import RECORD

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.web.app import COOKIE, application
from ballot.web.office.context import Office

KEY = "ca/board"
PATH, CHAIR, TREASURER = f"/office/{KEY}", f"{KEY}-1", f"{KEY}-2"
NAMES = ("Zoe Quill", "Yan Rook", "Xia Stone")
QUESTIONS = (
    QuestionForm(title="Chair", method="plurality", candidates="Jon\nKim"),
    QuestionForm(title="Treasurer", method="plurality", candidates="Lea\nMax\nNia"),
)


def token(name):
    return f"the token of {name}"


def officer(name):
    return Officer(name, credential_hash(token(name)))


class Writer(MemoryWriter):
    """The writer of one question. It does not answer while it is `silent`."""

    def __init__(self, key):
        super().__init__()
        self.ledger, self.silent = Ledger(), False
        self.commands = Commands(key, self, self.ledger, officers=Officers(TOKEN), count=print)
        self.serve()


class Client:
    """Stands in for `Elections`, with one token."""

    def __init__(self, writers, token):
        self._writers, self._token = writers, token

    def _writer(self, key):
        if self._writers[key].silent:
            raise CommandTimeout(key=key, seconds=0, last="it is silent")
        return self._writers[key]

    async def office(self, key, codes=(), *, timeout):
        return ask(self._writer(key), GetOffice(key, self._token, tuple(codes)))

    async def command(self, command, *, timeout):
        return self._writer(command.key).done(command, self._token)

    send = command

    async def check_versions(self, what, *, timeout):
        return None


class Board:
    """The site, and what its officers do."""

    def __init__(self, client, office, writers):
        self.client, self.office, self.store, self.writers = client, office, office.store, writers
        self.language, self._cookies = "en", {"": ""}

    def send(self, name, path=PATH, method="GET", **options):
        """Sends a request as this officer, or without a cookie."""
        if name not in self._cookies:
            self._cookies[name] = sessions.begin(self.store, token(name), now_ms())
        self.client.cookies.clear()
        cookie = f"{self.office.cookie}={self._cookies[name]}; {COOKIE}={self.language}"
        headers = {"cookie": cookie} if name else {}
        return self.client.request(method, path, headers=headers, follow_redirects=False, **options)

    def press(self, name, path=PATH, /, **form):
        """Sends a form from a page that is current."""
        seen = " ".join(str(each.ledger.election.changed) for each in self.writers.values())
        return self.send(name, path, "POST", data={"id": new_id().hex(), "seen": seen, **form})

    def requests(self, name):
        """Returns the text and the hidden fields of each request on this officer's page."""
        parts = re.findall(r'<div class="request">.*?</form>', self.send(name).text, re.DOTALL)
        return [(words(each), dict(re.findall(_HIDDEN, each))) for each in parts]

    def both(self, path=PATH, **form):
        """Ann asks for something, and Bob agrees."""
        asked = self.press("Ann", path, **form)
        assert asked.status_code == 303, words(asked.text)
        ((_, fields),) = self.requests("Bob")
        agreed = self.press("Bob", action="confirm", **fields)
        assert agreed.status_code == 303, words(agreed.text)

    def command(self, name, key, kind, /, **fields):
        """Sends a command to one question, past the site."""
        writer = self.writers[key]
        given = {"command_id": new_id(), "seen": writer.ledger.election.changed, **fields}
        answer = writer.done(kind(key=key, actor=name, **given), token(name))
        assert isinstance(answer, Recorded), answer

    def state(self, key):
        return self.writers[key].ledger.election


_HIDDEN = re.compile(r'type="hidden" name="(\w+)" value="([^"]*)"')


def words(page):
    """Returns what people read on a page, or on a part of it."""
    page = re.sub(r"<(script|style)>.*?</\1>", "", page, flags=re.DOTALL)
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", page)).split())


@cache
def _site():
    """Returns a browser and the office of a site. All tests share them: they take half a second."""
    reader = ClusterReader("CA", Path("no nodes"))
    reader.connected, reader.folders = True, ("a node",)
    office = Office(reader, dict(zip(("CA", "MI"), SITES, strict=True)), token=TOKEN)
    office.urls = [url.rstrip("/") for url in SITES]
    return TestClient(application(reader, office=office), base_url="http://127.0.0.1"), office


@contextmanager
def board_site(folder, officers=("Ann", "Bob", "Cat"), questions=QUESTIONS, *, created=True):
    """Yields a site with a sealed vote. Unless it is `created`, the writers know nothing of it."""
    writers = {key: Writer(key) for key in (CHAIR, TREASURER)}

    @asynccontextmanager
    async def elections(office, token):
        yield Client(writers, token)

    async def history(reader, key):
        return msgspec.convert(ask(writers[key], GetProjection(key, HISTORY)).value, list[Change])

    def known(reader, key):
        if key not in writers or (ledger := writers[key].ledger).election.definition is None:
            return None
        stats = ledger.projections.stats()
        return KnownElection(key, RECORD, ledger.election.definition, stats, read_at=math.inf)

    def election(reader, key):
        return known(reader, key)

    async def result(counts, known):
        eligible = len(writers[known.key].ledger.election.roll)
        return SimpleNamespace(
            result=count(known.present, {}, CountInputs(lot="seed")), eligible=eligible
        )

    async def copy(reader, key, node):
        return not writers[key].silent

    store = OfficeStore(folder / "office-CA.sqlite")
    for name in officers:
        store.set_officer(officer(name))
    store.save(
        StoredVote(key=KEY, paper=DraftForm(title="Board", questions=questions), backup_at=1)
    )
    store.save_members(KEY, [member(n, name) for n, name in enumerate(NAMES, start=1)])
    freeze(store, KEY, 0, "Ann")
    with pytest.MonkeyPatch.context() as patch:
        for function in (history, known, election, copy):
            patch.setattr(ClusterReader, function.__name__, function)
        patch.setattr(Counts, "result", result)
        patch.setattr(Office, "elections", elections)
        client, office = _site()
        patch.setattr(office, "_store", store)
        patch.setattr(office, "watcher", VoteWatcher(store, SITES[0]))
        patch.setitem(vars(office), "steps", Steps(store, office.elections))
        patch.setattr(office, "boxes", EnteredBoxes())
        board = Board(client, office, writers)
        if created:
            assert board.press("Ann", action="seal").status_code == 303
        yield board
    store.close()
