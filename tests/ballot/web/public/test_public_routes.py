"""No route shows a stranger the exact figures of a vote by share. New routes are walked, too."""

from __future__ import annotations

import asyncio
import inspect
import math
import re
from contextlib import ExitStack, closing
from http.client import HTTPConnection, IncompleteRead
from io import BytesIO
from zipfile import ZipFile, is_zipfile

import msgspec
import pytest

pytest.importorskip("litestar")

from litestar import get
from litestar.di import NamedDependency

from ballot.election import messages as m
from ballot.election.history import HISTORY, Change
from ballot.election.rules import ballots_counted
from ballot.requests import Projected
from ballot.web import app
from ballot.web.audit import audited_log
from ballot.web.base import jobs
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.office.exact_results import ExactResults
from ballot.web.public.api_routes import ELECTION
from ballot.web.results.counts import Counts
from ballot.web.results.exports import Exports
from tests.ballot.samples import KEY
from tests.ballot.trust.world import ABSENT, MARKS, VOTERS, World
from tests.ballot.web.sites import SECONDS_MAX, StillReader, running

SHARES = (3_141_593, 2_718_282, 1_414_214, 1_732_051, 2_236_068, 1_618_034, 1_202_057, 577_216)
PLUG_IN = "totals"
PARTS = dict(zip(("facility", "id"), KEY.split("/"), strict=True)) | {"name": PLUG_IN}
"""What stands in the parameters of a path. All others get 1."""


class House(World):
    """A closed vote by share, whose totals are long enough to be found in any text."""

    def __init__(self):
        super().__init__(0, "shares")
        asyncio.run(self.hold())

    def shares(self, number):
        return SHARES

    async def hold(self):
        entries = map(m.with_share, self.hashes(*VOTERS, ABSENT), SHARES, strict=False)
        await self.seal(paper=m.Paper(KEY, (KEY,), len(SHARES), m.roll_hash(entries)))
        await self.officer(m.OpenElection)
        for number, code in enumerate(VOTERS):
            await self.command(self.ballot(code, MARKS[number % 3], self.dice.randbytes(16)))
        await self.officer(m.CloseElection)
        assert not self.refused
        self.totals = [*ballots_counted(self.state).values()]

    def is_revealed_by(self, content):
        """Returns whether an answer has a total, in parts or in votes, with any separators."""
        if is_zipfile(BytesIO(content)):
            with ZipFile(BytesIO(content)) as zip:
                return any(self.is_revealed_by(zip.read(name)) for name in zip.namelist())
        digits = re.sub(rb"[0-9a-f]{32,}|[.,]", b"", content)  # a hash can have any digits
        return any(b"%d" % total in digits for total in self.totals)


class HouseReader(StillReader):
    """Reads the vote of a house, and a plug-in that has its totals."""

    def __init__(self, house):
        known = house.reads("MI")
        known.read_at = math.inf
        super().__init__([known])
        self._house = house

    async def copy(self, key, node):
        return None

    async def history(self, key):
        return msgspec.convert(self._house.shown.value(HISTORY), list[Change])

    async def _project(self, key, name, node, bytes_max=0):
        return Projected(0, self._house.totals if name == PLUG_IN else [PLUG_IN])


@get(f"{ELECTION}/careless/result")
async def careless_result(
    counts: NamedDependency[Counts], known: NamedDependency[KnownElection]
) -> str:
    published = await counts.result(known)
    return repr((published, published.result, await counts.pages(known, published)))


@get(f"{ELECTION}/careless/ballots")
async def careless_ballots(
    exports: NamedDependency[Exports], known: NamedDependency[KnownElection]
) -> bytes:
    return await exports.file(known, "ballots.csv")


@get(f"{ELECTION}/careless/plug-in")
async def careless_plug_in(
    reader: NamedDependency[ClusterReader], known: NamedDependency[KnownElection]
) -> str:
    return repr(await reader.project(known, PLUG_IN))


@get(f"{ELECTION}/careless/exact")
async def careless_exact(
    exact: NamedDependency[ExactResults], known: NamedDependency[KnownElection]
) -> str:
    return repr(await exact.result(known))


def content_of(answer):
    try:
        return answer.read()
    except IncompleteRead as error:  # a stream of events, which has ended with the site
        return error.partial


def revealing_paths(monkeypatch):
    """Asks each route of a site without signing in. Returns the paths that have shown a total."""
    house, made, pages = House(), [], app.pages

    async def run_here(job, *arguments, kind=""):
        answer = job(*arguments)
        return await answer if inspect.isawaitable(answer) else answer

    async def read_log(copy, add):
        for entry in house.entries:
            add(entry)

    def noted_pages(*arguments, **options):
        made.append(pages(*arguments, **options))
        return made[0]

    careless = careless_result, careless_ballots, careless_plug_in, careless_exact
    monkeypatch.setattr(app, "PUBLIC_ROUTES", (*app.PUBLIC_ROUTES, *careless))
    monkeypatch.setattr(app, "pages", noted_pages)
    monkeypatch.setattr(jobs, "run", run_here)
    monkeypatch.setattr(audited_log, "_read_log", read_log)
    answers = {}
    with ExitStack() as stack:
        with running(HouseReader(house)) as port:
            for route in made[0].routes:
                path = re.sub(r"\{(\w+):\w+\}", lambda part: PARTS.get(part[1], "1"), route.path)
                for method in {"GET", "POST"} & route.methods:
                    connection = HTTPConnection("127.0.0.1", port, timeout=SECONDS_MAX)
                    stack.enter_context(closing(connection)).request(method, path)
                    answers[method, path] = connection.getresponse()
        contents = {asked: content_of(answer) for asked, answer in answers.items()}
    assert b" wins" in contents["GET", f"/elections/{KEY}"]
    return {path for (_, path), content in contents.items() if house.is_revealed_by(content)}


def test_no_route_shows_a_stranger_the_figures_of_a_vote_by_share(monkeypatch):
    assert revealing_paths(monkeypatch) == set()


@pytest.mark.long
def test_the_walk_finds_figures_if_the_one_decision_allows_them(monkeypatch):
    everybody_may = (lambda definition: True).__code__
    monkeypatch.setattr("ballot.report.shares.has_public_totals.__code__", everybody_may)
    api = ("results", "questions", "results.csv", "export.zip", "ballots.csv", f"figures/{PLUG_IN}")
    api += ("vote.zip",)
    careless = (f"careless/{name}" for name in ("result", "ballots", "plug-in"))
    assert revealing_paths(monkeypatch) >= {
        f"/elections/{KEY}",
        *(f"/api/elections/{KEY}/{name}" for name in (*api, *careless)),
    }
