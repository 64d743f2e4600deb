"""No election can take over the address of another vote, by naming it as that of its paper."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

from ballot.election.messages import Paper
from ballot.election.projections import Figures
from ballot.web.base.cluster_reader import KnownElection
from tests.ballot.samples import definition
from tests.ballot.web.sites import RECORD, StillReader, get, running

ADDRESS = "lake/board"


def vote(title, *keys, status="open"):
    paper = Paper(ADDRESS, keys, 5, b"", title)
    what = replace(definition("motion", roll="codes"), title=title, paper=paper)
    return [KnownElection(key, RECORD, what, Figures(status)) for key in keys]


REAL = vote("The real vote", f"{ADDRESS}-1", f"{ADDRESS}-2")


@pytest.mark.parametrize("key", ["aaa/first", ADDRESS, f"{ADDRESS}-0"])
def test_all_pages_refuse_an_address_that_two_votes_claim(key):
    (other,) = vote("Another", key)
    with running(StillReader([*REAL, other])) as port:
        for path in (
            f"/vote/{ADDRESS}",
            f"/elections/{ADDRESS}",
            f"/api/elections/{ADDRESS}/history",
        ):
            status, page = get(port, path)
            assert status == 503 and "Several votes claim this address" in page and key in page
        other.stats = Figures("voided")
        status, page = get(port, f"/vote/{ADDRESS}")
        assert status == 200 and "The real vote" in page and "Another" not in page


@pytest.mark.long
def test_a_site_that_has_not_read_the_real_vote_shows_no_other():
    class Late(StillReader):
        def election(self, key):
            return found if (found := self.known(key)) and found.definition else None

    with running(
        Late([KnownElection(f"{ADDRESS}-1", RECORD), *vote("Another", "aaa/first")])
    ) as port:
        assert get(port, f"/vote/{ADDRESS}")[0] == 503
