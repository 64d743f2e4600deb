"""A vote with "Re-open nominations" for three seats, from the form to the verified export."""

from __future__ import annotations

import json

import pytest

from ballot import client
from ballot.cluster.versions import EDITION, LEVELS
from ballot.requests import NodeInfo
from ballot.web.office import chosen_file
from tests.support.browser import PHONE, check_page, expect
from tests.system.elections.clusters import IN_MEMORY, ballot
from tests.system.visitors import waits
from tests.system.visitors.officers import verify
from tests.system.visitors.pages import request
from tests.system.visitors.voters import cast

pytestmark = pytest.mark.long

MEMBERS = "\n".join(["name,email", *(f"Jo {c},{c}@x.example" for c in "abcdefghi")]).encode()
PLAIN = {"method1": "stv-scottish-wigm", "title1": "Committee", "seats1": "3", "secret": ""}
PLAIN |= {"candidates1": "Alder\nBirch\nCedar\nDamson"}
QUESTION = PLAIN | {"candidates1": "Alder\nBirch\nCedar\nRe-open nominations"}
VACANT = "2 of 3 seats remain vacant"


@IN_MEMORY
def test_members_and_readers_learn_that_seats_stay_vacant(board, browser, tmp_path):
    path = board.vote("Meeting", MEMBERS, **QUESTION)
    key, url = path.removeprefix("/office/"), board.cluster.sites.urls["TX"]
    board.both(path, action="open")
    codes = board.codes(path)

    page = browser.new_page(viewport={"width": PHONE, "height": 800})
    page.goto(f"{url}vote/{key}#{codes[0]}")
    expect(page.get_by_text("Its surplus passes to a new copy of it")).to_be_visible()
    for code in codes[:6]:
        cast(url, key, code, {"q1.re-open-nominations": "1", "q1.birch": "2"})
    for code in codes[6:]:
        cast(url, key, code, {"q1.alder": "1"})
    board.both(path, action="close")
    waits.counted(board.cluster, key)

    page.goto(f"{url}elections/{key}")
    expect(page.get_by_role("heading", name=VACANT)).to_be_visible()
    expect(page.get_by_text("Elected: Re-open nominations #2")).to_be_visible()
    check_page(page)
    page.close()
    assert VACANT in board.mia.send(f"{path}/minutes").text

    api = f"{url}api/elections/{key}"
    answer = json.loads(request(f"{api}/results").page)
    assert (answer["result"]["winners"], answer["result"]["vacant"]) == (
        ["re-open-nominations", "alder"],
        2,
    )
    assert answer["names"]["re-open-nominations#2"] == "Re-open nominations #2"
    assert VACANT in verify(request(f"{api}/export.zip"), tmp_path, "--all")
    assert VACANT in ballot("count", str(tmp_path / "export.zip")).stdout

    blt = request(f"{api}/ballots.blt").body
    assert "leave several seats vacant?" in chosen_file.answer("ballots.blt", blt, "", None, ())


@IN_MEMORY
def test_an_older_node_holds_back_only_a_vote_that_it_would_miscount(board, monkeypatch):
    async def node_info(self, node):
        return NodeInfo((), 0, version="0.9.0", level=LEVELS[EDITION] - 1)

    monkeypatch.setattr(client.Elections, "node_info", node_info)
    path = board.mia.new_vote("Meeting", contact="board@x.example", **QUESTION)
    board.mia.send(f"{path}/members", {"revision": "1"}, file=MEMBERS)
    refused = board.max.send(path, {"action": "seal", "revision": board.max.revision(path)})
    assert "upgrade them first" in refused.text

    other = board.vote("Another meeting", MEMBERS, **PLAIN)
    with board.store() as store:
        assert not store.vote(path.removeprefix("/office/")).sealed
        (sealed,) = store.vote(other.removeprefix("/office/")).sealed.values()
    assert not sealed.edition
