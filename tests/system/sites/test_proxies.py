"""The proxies of the guide, as it configures them: members in one hall vote, and uploads arrive."""

from __future__ import annotations

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from ballot.web.voting import voter_texts as texts
from otp.testing import eventually
from tests.proxies import installed, proxy_of
from tests.system.elections.shared_cluster import SHARED, SharedCluster
from tests.system.sites.officers import Browser, officer
from tests.system.sites.test_voting import Box
from tests.system.sites.voters import hidden

pytestmark = SHARED

SITE = "CA"
IN_THE_HALL, AT_ONCE = 80, 16
LINES, NOTE_CHARS = 40, 50_000
"""As large as a backup with 1,000 members."""


@pytest.fixture(scope="module", params=["nginx", pytest.param("caddy", marks=pytest.mark.long)])
def proxy(
    request: pytest.FixtureRequest, cluster: SharedCluster, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[str]:
    """The address of a proxy in front of a site."""
    pytest.importorskip("litestar")
    if installed(request.param) is None:
        pytest.skip(f"needs the program `{request.param}`")
    cluster.wait_for_sites()
    folder = tmp_path_factory.mktemp(request.param)
    with proxy_of(cluster.sites.urls[SITE], request.param, folder) as address:
        yield address


def test_all_members_in_a_hall_see_their_ballot(cluster: SharedCluster, proxy: str) -> None:
    box = Box(cluster, f"hall/{os.urandom(4).hex()}", IN_THE_HALL)
    box.run(box.open)

    def opens_the_link(code: str) -> list[int]:
        member = Browser(cluster, SITE, proxy=proxy)
        path = f"/vote/{box.key}"
        return [member.send(path).status, member.send(path, {"code": code}).status]

    # The site hears of a new vote within a second; nobody gets a link before that.
    site = Browser(cluster, SITE, proxy=proxy)
    eventually(lambda: site.send(f"/vote/{box.key}").status == 200, what="the ballot page")
    with ThreadPoolExecutor(AT_ONCE) as phones:
        answers = list(phones.map(opens_the_link, box.codes))
    assert answers == [[200, 200]] * IN_THE_HALL

    member, path = Browser(cluster, SITE, proxy=proxy), f"/vote/{box.key}"
    ballot = {"code": box.codes[0], "q1.a": "1", "q2": "yes", "action": "check"}
    check = member.send(path, ballot).page
    assert texts.IN_THE_BOX in member.send(path, {**hidden(check), "action": "cast"}).page


def test_a_large_list_arrives(cluster: SharedCluster, proxy: str) -> None:
    ann = Browser(cluster, SITE, officer(cluster, "Ann", SITE), proxy=proxy)
    path = ann.new_vote("Large list")
    lines = (f"Zoe {i},{'x' * NOTE_CHARS}\n" for i in range(LINES))
    content = "".join(["name,notes\n", *lines]).encode()
    revision = ann.revision(f"{path}/members")
    answer = ann.send(f"{path}/members", {"revision": revision}, file=content)
    assert f"{LINES} members in {LINES} lines" in answer.text
    assert ann.send(path, {"action": "delete"}).location == "/office"
