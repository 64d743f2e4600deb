"""Each page is read once, right after a click, while sites and followers learn of changes late."""

from __future__ import annotations

import json
import os
import re
from contextlib import closing

import pytest

pytest.importorskip("litestar")

from ballot.web.voting.voter_texts import SEND_LINK
from tests.system.elections.clusters import RealCluster
from tests.system.visitors.mail_server import mail_server
from tests.system.visitors.officers import Board

pytestmark = pytest.mark.long

SLOW = """
from importlib.machinery import SourceFileLoader

SLOW = {
    "otp.replication.progress": ("COMMIT_SECONDS", 2.0),
    "ballot.web.base.cluster_reader": ("POLL_SECONDS", 5.0),
    "ballot.office.background": ("WATCH_SECONDS", 3600.0),
    "ballot.web.office_server": ("SEND_KEYS_SECONDS", 3600.0),
}

def exec_module(loader, module, run=SourceFileLoader.exec_module):
    run(loader, module)
    if change := SLOW.get(module.__name__):
        getattr(module, change[0])  # it must exist
        setattr(module, *change)

SourceFileLoader.exec_module = exec_module
"""
"""The `sitecustomize` of all processes of the cluster."""


@pytest.fixture(scope="module")
def board(tmp_path_factory):
    folder = tmp_path_factory.mktemp("slow")
    (folder / "sitecustomize.py").write_text(SLOW)
    with mail_server() as (_, variables):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
            for name, value in variables.items():
                patch.setenv(name, value)
            cluster = RealCluster(folder)
        with closing(cluster):
            yield Board(cluster)


@pytest.mark.parametrize("title", ["Boat", "Roof", "Pier"])
def test_the_next_page_shows_what_officers_have_just_done(board, title):
    path, get = board.vote(title), board.mia.send
    key = path.removeprefix("/office/")

    def shows(status, kind, words):
        """Lists come first: the page of the vote would bring them up to date."""
        listed = json.loads(get("/api/elections").page)["elections"]
        assert {each["key"]: each["status"] for each in listed}[key] == status
        assert words in re.search(rf'href="{path}".*?</(?:li|tr)>', get("/office").page, re.S)[0]
        assert json.loads(get(f"/api/elections/{key}").page)["election"]["status"] == status
        assert json.loads(get(f"/api/elections/{key}/map").page)["status"] == status
        assert kind in get(f"/api/elections/{key}/history").page

    shows("sealed", "election_created", "Not open yet")
    assert "Sealed: questions and rules" in get(path).text
    board.both(path, action="open")
    shows("open", "election_opened", "Voting is open")
    ballot = get(f"/vote/{key}").page
    assert 'value="check"' in ballot and SEND_LINK in ballot
    board.both(path, action="close")
    shows("closed", "election_closed", "")
    assert get(f"{path}/mail?kind=result").status == 200
    with board.store() as store:
        assert store.vote(key).closed_at
    board.both(path, action="void", reason="A test")
    shows("voided", "election_invalidated", "Declared void")
