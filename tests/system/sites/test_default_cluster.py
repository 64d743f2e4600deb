"""A cluster with every default finishes the secret vote of 0.9.0, and names it to no stranger."""

from __future__ import annotations

import json
import re
import shutil
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPResponse, IncompleteRead
from pathlib import Path
from urllib.parse import urlsplit

import pytest

pytest.importorskip("litestar")

from ballot.client import new_id
from ballot.election.messages import CloseElection, CreateElection, Recorded, ValidateElection
from ballot.web import app
from tests.ballot.samples import definition
from tests.support.earlier import ROOT, code_of
from tests.system.elections.clusters import SECONDS_MAX
from tests.system.elections.kept_cluster import IN_RAM, KeptCluster
from tests.system.visitors import waits
from tests.system.visitors.pages import request
from tests.system.visitors.secret_votes import SecretVote

pytestmark = pytest.mark.long

KNOWN = {"facility": "lake", "id": "known"}
"""The stranger has the link to this other vote."""


def requests_of_a_stranger(site: str, stack: ExitStack) -> dict[str, HTTPResponse]:
    """Requests every route, also the streams of events. Leaves the answers unread."""
    routes = [path for each in (*app.PUBLIC_ROUTES, *app.OFFICE_ROUTES) for path in each.paths]
    paths = {re.sub(r"\{(\w+):\w+\}", lambda x: KNOWN.get(x[1], "1"), path) for path in routes}
    paths |= {"/metrics", "/api/openapi.json", "/elections/secret/other"}
    paths |= {f"/api/events?key={key}" for key in ("", "secret", "secret/", "lake/known")}
    found = {}
    for path in sorted(paths):
        connection = HTTPConnection(urlsplit(site).netloc, timeout=SECONDS_MAX)
        stack.enter_context(closing(connection)).request("GET", path)
        found[path] = stack.enter_context(connection.getresponse())
    return found


def text_of(response) -> str:
    try:
        return f"{response.headers}{response.read()}"
    except IncompleteRead as cut:
        return f"{response.headers}{cut.partial}"


def test_an_open_secret_vote_moves_to_the_disk_and_stays_unlisted(tmp_path):
    with ExitStack() as stack:
        cluster = stack.enter_context(closing(KeptCluster(tmp_path)))
        cluster.start(code_of(IN_RAM, tmp_path), "--dir", str(cluster.run_dir))
        in_ram = Path(json.loads((cluster.run_dir / "CA-A-1.yaml").read_text())["memory_dir"])
        stack.callback(shutil.rmtree, in_ram, ignore_errors=True)
        vote = SecretVote(cluster, 6, motion=False).open()
        vote.cast([[1, 0, 0]], vote.codes[:3])
        assert vote.key in request(f"{cluster.sites.urls['MI']}api/elections").page
        cluster.kill()
        assert len([*in_ram.glob("*/*/data.mdb")]) == 5

        cluster.start(ROOT)
        assert not in_ram.exists()
        assert len([*cluster.run_dir.glob("copies/*/*/data.mdb")]) == 5
        other = CreateElection(
            command_id=new_id(), key="lake/known", actor="officer", definition=definition()
        )
        assert isinstance(cluster.run(lambda elections: elections.command(other)), Recorded)
        answers = requests_of_a_stranger(cluster.sites.urls["MI"], stack)
        vote.cast([[0, 1, 0]], vote.codes[3:])
        vote.all(CloseElection)
        (result,) = vote.results()
        assert result.ballots == 6
        vote.all(ValidateElection)
        waits.counted(cluster, vote.key)
        assert request(f"{cluster.sites.urls['MI']}elections/{vote.key}").status == 200

        cluster.stop()  # which ends the streams
        texts = {path: text_of(answer) for path, answer in answers.items()}
        assert "lake/known" in texts["/elections/lake/known/map"]
        names = vote.key.partition("/")[2], "A question by irv", "Two questions"
        assert [path for path, text in texts.items() if any(n in text for n in names)] == []
