"""A vote for up to two whose paper ballots are entered as totals, from the desk to the export."""

from __future__ import annotations

import json
import re

import pytest

from tests.system.elections.clusters import IN_MEMORY
from tests.system.visitors import waits
from tests.system.visitors.officers import seen, verify
from tests.system.visitors.pages import hidden, request
from tests.system.visitors.secret_votes import SecretVote
from tests.system.visitors.voters import cast

MEMBERS = "\n".join(["name,email", *(f"Jo {c},{c}@x.example" for c in "abcdefghijk")]).encode()
QUESTIONS = {
    **{"method1": "plurality", "title1": "Board", "candidates1": "Ann\nBen\nCleo", "seats1": "2"},
    **{"method2": "approval", "title2": "Trip", "candidates2": "Lake\nTown", "none2": "1"},
}
TABLE = b"Candidate,Votes\nAnn,4\nBen,3\nCleo,1\nBlank,1\nInvalid,1\n"
NOTE = "Paper ballots entered as totals, excluding blank and invalid ones: 4."


@pytest.mark.long
@IN_MEMORY
@pytest.mark.parametrize("secret", ["", "1"])
@pytest.mark.sampled(2)
def test_totals_from_the_desk_to_the_verified_export(board, tmp_path, secret):
    path = board.vote("Meeting", MEMBERS, secret=secret, **QUESTIONS)
    key = path.removeprefix("/office/")
    desk = f"{path}/slips"
    url = board.cluster.sites.urls["TX"]
    if secret:
        waits.keys_exchanged(board.cluster, (f"{key}-1", f"{key}-2"))
    board.both(path, action="open")
    codes = board.codes(path)[:5]
    if secret:
        vote = SecretVote.of_officers(board.cluster, f"{key}-1", f"{key}-2")
        vote.cast([[0, 0, 1], [1, 0, 0]], codes)
    else:
        for code in codes:
            cast(url, key, code, {"q1": "cleo", "q2": "lake"})
    page = board.mia.send(desk).page
    for _ in range(6):
        member = re.search(r'name="member" value="([^"]+)"', page)[1]
        page = board.mia.send(desk, {**hidden(page), "member": member}).page
    form = {**hidden(page), "action": "count", "box": "6"}
    form |= {"total2.town": "6", "total2.none-of-these": "1"}

    for change, refusal in (
        ({"total2.blank": "1"}, "Town has more votes (6) than there are valid ballots (5)"),
        ({"total2.town": "2"}, "fewer votes (3) than valid ballots (6)"),
        ({"total2.blank": "7"}, "6 ballots were in the box, but “Trip” has 7"),
        ({"total1.ann": "2"}, "differ from those in the spreadsheet"),
    ):
        refused = board.mia.send(desk, form | change, file=TABLE, name="table1")
        assert refusal in refused.text
    mistaken = board.mia.send(desk, form, file=TABLE.replace(b"Ben,3", b"Ben,2"), name="table1")
    back = board.mia.send(desk, {**hidden(mistaken.page), "action": "correct"}).page
    form |= hidden(back) | dict(re.findall(r'name="(total[^"]+)"[^>]*value="([^"]*)"', back))
    assert form["total1.ben"] == "2"
    edited = board.mia.send(desk, form | {"total1.ben": "1"}, file=TABLE, name="table1")
    assert "differ from those in the spreadsheet" in edited.text
    preview = board.mia.send(desk, form, file=TABLE, name="table1")
    assert board.mia.send(desk, {**hidden(preview.page), "action": "count"}).location == path
    asked = board.max.send(path)
    for shown in (preview.text, asked.text):
        assert "Ann 4, Ben 3, Cleo 1, Blank 1" in shown and NOTE in shown
        assert not re.search(r"\d ballots?: ", shown)
    agree = {"action": "confirm", "id": form["id"], "seen": seen(board.max, path)}
    assert board.max.send(path, agree).location == path

    waits.closed(board.cluster, [f"{key}-1"])
    waits.counted(board.cluster, f"{key}-1")
    api = f"{url}api/elections/{key}-1"
    result = json.loads(request(f"{api}/results").page)["result"]
    assert result["tally"] == {"ann": 4, "ben": 3, "cleo": 6}
    assert [result[name] for name in ("ballots", "votes", "blank", "informal")] == [11, 9, 1, 1]
    assert NOTE in board.mia.send(f"/elections/{key}-1").text
    minutes = board.mia.send(f"{path}/minutes").text
    assert NOTE in minutes and "6 paper ballots were counted" in minutes
    assert "11 ballots" in verify(request(f"{api}/export.zip"), tmp_path, "--all")
    table = request(f"{api}/ballots.csv")
    assert table.status == 409 and "export.zip" in table.page
