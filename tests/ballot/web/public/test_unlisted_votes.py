"""A site that lists no votes names none that a visitor has not asked for."""

from __future__ import annotations

import math
import re
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

from ballot.election.messages import Paper
from ballot.election.projections import Figures
from ballot.installation import Installation
from ballot.web import app
from ballot.web.base.lookup import SCHEMA
from tests.ballot.samples import definition
from tests.ballot.web.public.test_public_routes import content_of
from tests.ballot.web.sites import SECONDS_MAX, StillReader, get, known, running

PAPER, OTHER = "ca/roof-abcdefghijkl", "ca/dispute-mnopqrstuvwx"
QUESTIONS = (f"{PAPER}-1", f"{PAPER}-2")
PARTS = dict(zip(("facility", "id"), QUESTIONS[0].split("/"), strict=True))


class ClubReader(StillReader):
    """Knows two votes. `before` is the last event before both of them have opened."""

    def __init__(self, *, lists_votes):
        roof = replace(definition("motion", roll="codes"), paper=Paper(PAPER, QUESTIONS, 1, b""))
        dispute = replace(definition("motion"), title="A dispute")
        votes = [
            *(known(key, roof, "sealed") for key in QUESTIONS),
            known(OTHER, dispute, "sealed"),
        ]
        super().__init__(votes, "CA")
        self.installation = Installation(alone=True, name="Lindenhof", lists_votes=lists_votes)
        self.before = self.feed.last_id
        for each in votes:
            each.read_at = math.inf
            self._update(each, Figures("open"))

    async def _project(self, key, name, node, bytes_max=0, wake=True):
        return None


def answers(reader, paths):
    """Returns headers and content of each path. Streams end with the site."""
    found = {}
    with ExitStack() as stack:
        with running(reader) as port:
            for path in paths:
                connection = HTTPConnection("127.0.0.1", port, timeout=SECONDS_MAX)
                stack.enter_context(closing(connection)).request("GET", path)
                found[path] = connection.getresponse()
        return {path: f"{each.headers}{content_of(each)}" for path, each in found.items()}


@pytest.mark.parametrize(
    ("lists_votes", "naming"),
    [
        (False, set()),
        pytest.param(True, {"/", "/api", "/api/elections", "/api/events"}, marks=pytest.mark.long),
    ],
)
def test_no_route_names_a_vote_that_was_not_asked_for(lists_votes, naming):
    reader = ClubReader(lists_votes=lists_votes)
    routes = [path for each in (*app.PUBLIC_ROUTES, *app.OFFICE_ROUTES) for path in each.paths]
    paths = {re.sub(r"\{(\w+):\w+\}", lambda x: PARTS.get(x[1], "1"), path) for path in routes}
    paths |= {SCHEMA, "/nothing", f"/elections/{PAPER}", "/elections/ca/other"}
    found = answers(reader, [*paths, f"/api/events?after={reader.before}"])
    assert {path.partition("?")[0] for path in found if "dispute" in found[path]} == naming


@pytest.mark.long
def test_a_page_gets_the_changes_of_its_own_vote():
    reader = ClubReader(lists_votes=False)
    keys = (PAPER, QUESTIONS[1], "ca/roof", "")
    found = answers(reader, [f"/api/events?key={key}&after={reader.before}" for key in keys])
    named = [tuple(re.findall(r'"key":"(.*?)"', text)) for text in found.values()]
    assert named == [QUESTIONS, QUESTIONS[1:], (), ()]


@pytest.mark.long
def test_pages_have_the_name_of_the_organisation_and_anyone_with_the_link_reads_them():
    with running(ClubReader(lists_votes=False)) as port:
        paths = ("/", f"/elections/{PAPER}", f"/elections/{OTHER}", f"/elections/{OTHER}/map")
        statuses, pages = zip(*(get(port, path) for path in paths), strict=True)
    assert statuses == (200, 200, 200, 404)
    assert f'data-key="{PAPER}"' in pages[1] and "A dispute" in pages[2]
    for page in pages:
        assert ">Lindenhof</a>" in page and 'name="robots" content="noindex"' in page
        assert "Community" not in page and '/map"' not in page
