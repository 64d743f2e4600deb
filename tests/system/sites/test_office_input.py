"""Mistakes of officers get one clear message, lose nothing, and reveal nothing about members."""

from __future__ import annotations

from http.client import HTTPConnection

import pytest

from ballot.office.database import OfficeStore, office_file
from ballot.office.sealing import freeze
from tests.system.elections.clusters import (
    IN_MEMORY,
    SECONDS_MAX,
    AnyCluster,
)
from tests.system.visitors.officers import Browser, officer, seen

pytestmark = IN_MEMORY


@pytest.mark.long
def test_wrong_lists_of_members(cluster: AnyCluster) -> None:
    ann = Browser(cluster, "TX", officer(cluster, "Ann"))
    path = ann.new_vote("Lists")

    def read(content: str | bytes) -> str:
        content = content.encode() if isinstance(content, str) else content
        revision = ann.revision(f"{path}/members")
        return ann.send(f"{path}/members", {"revision": revision}, file=content).text

    assert "expected a table whose first row names the columns" in read("Oak,3\nElm,4\n")
    assert "needs a column with the heading name or email" in read(
        "member id,town\n1,Rome\n2,Bern\n"
    )
    wrong = read("name,email\nAnn,ann@x.org\nBo,bo@x\nAnn,ann@x.org\n,\nCid,cid@x.org\n")
    assert "Line 3: “bo@x” is not a valid email" in wrong
    assert "Line 4: This is the same member as on line 2" in wrong
    assert "/tmp" not in wrong
    good = read('name,email\n=cmd(),a@x.org\n<b>Bo</b>,"Bo <bo@x.org>"\n')
    assert "2 members on 2 lines" in good and "<b>Bo</b>" in good and "bo@x.org" in good
    assert "They appear on 1 line " in read("Ann <ann@x.org>, Bo <bo@x.org>")
    assert "“61” does not look like a name" in read("name\nAnn\nBo\n61\n")
    read("name\nAnn\nBo\n")
    with pytest.raises((ConnectionError, AssertionError)) as refused:  # it stops reading
        assert (
            "20,000,000 bytes" not in ann.send(f"{path}/members", {}, file=b"x" * 21_000_000).text
        )
    assert refused.value
    assert "2 members" in ann.send(f"{path}/members").text  # the last good list is still there
    assert ann.send(path, {"action": "delete"}).location == "/office"


@pytest.mark.long
def test_wrong_officers(cluster: AnyCluster) -> None:
    old = officer(cluster, "Ann")
    link = officer(cluster, "Ann")  # a lost link is replaced, and there is still one Ann
    assert "cluster" in cluster.ballot("officer", "Cluster").stderr.lower()
    assert "no officer" in cluster.ballot("officer", "Nobody", "--remove").stderr
    done = cluster.ballot("officer", "Nobody", "--email", "nobody at lake")
    assert "'nobody at lake' is not a valid email address" in done.stderr
    for wrong in (old, "x", ""):
        answer = Browser(cluster, "TX").send("/office", {"token": wrong})
        assert (answer.status, answer.cookie) == (403, "")
    assert Browser(cluster, "NY").send("/office", {"token": link}).status == 403  # of another site
    stranger = Browser(cluster, "TX")
    for page in ("/office/tx/lists", "/office/tx/lists/members", "/office/outbox"):
        assert stranger.send(page).location == "/office"
    assert "Votes of this community" not in stranger.send("/office").text


@pytest.mark.long
def test_two_officers_seal_once_and_not_what_they_did_not_see(cluster: AnyCluster) -> None:
    ann = Browser(cluster, "TX", officer(cluster, "Ann"))
    ben = Browser(cluster, "TX", officer(cluster, "Ben"))
    cid = Browser(cluster, "TX", officer(cluster, "Cid"))
    past = ann.new_vote("Past", closes="2020-01-01T10:00", time_zone="UTC")
    lines = b"name,email\nZoe,zoe@x.org\n=cmd(),y@x.org\n"
    for path in (past, ann.new_vote("Sealed", closes="2099-01-01T10:00", time_zone="Asia/Tokyo")):
        revision = ann.revision(f"{path}/members")
        ann.send(f"{path}/members", {"revision": revision}, file=lines)
    seal = {"action": "seal", "revision": ben.revision(past)}
    assert "another officer must check" in ann.send(past, seal).text
    assert "the closing time 2020-01-01 10:00 UTC is in the past" in ben.send(past, seal).text
    assert "seal the vote" in ben.send(past).text  # it can still be changed
    seal = {"action": "seal", "revision": ben.revision(path)}
    ann.replace_list(path, lines)
    assert "Someone else has changed this vote" in ben.send(path, seal).text
    seal["revision"] = ben.revision(path)
    assert {ben.send(path, seal).location, cid.send(path, seal).location} == {path}
    key = path.removeprefix("/office/")
    public = ben.send(f"/elections/{key}")
    assert "by Ben" in public.text and "zoe" not in public.page.lower()
    refused = cluster.ballot("close", key)
    assert refused.returncode == 1 and f"/office/{key}" in refused.stderr
    wrong = ben.send("/office/restore", {}, file=b"nothing")
    assert "Choose the backup file" in wrong.text
    members = ann.send(f"{path}/links", {"who": "all", "form": "table"}).page
    assert "'=cmd()" in members and "Zoe,zoe@x.org," in members
    letters = ann.send(f"{path}/links", {"who": "all", "form": "letters"}).text
    assert letters.count("Voting closes: Thursday, 1 January 2099, 10:00 (Asia/Tokyo).") == 2


@pytest.mark.long
def test_votes_with_the_same_title_have_questions_of_their_own(cluster: AnyCluster) -> None:
    ann, ben = (Browser(cluster, "TX", officer(cluster, name)) for name in ("Ann", "Ben"))
    two = {"title1": "A?", "method2": "motion", "title2": "B?"}
    first, second = ann.new_vote("Twice", **two), ann.new_vote("Twice")
    for path, name in ((first, b"Zoe"), (second, b"Yan")):
        ann.send(f"{path}/members", {"revision": "1"}, file=b"name\n" + name)
    for path, name in ((second, "Yan"), (first, "Zoe")):
        ben.seal(path)
        assert name in ben.send(f"{path}/members").text
    backup = ann.send(f"{first}/backup", {"passphrase": "ten letters"})
    assert backup.status == 200
    assert "Ann made a backup protected by a passphrase." in ben.send(first).text


@pytest.mark.long
def test_two_officers_who_share_the_work_learn_how_to_seal(cluster: AnyCluster) -> None:
    ann, ben = (Browser(cluster, "NY", officer(cluster, name, "NY")) for name in ("Ann", "Ben"))
    path = ann.new_vote("Shared")
    ben.send(f"{path}/members", {"revision": "1"}, file=b"name\nZoe\n")
    assert "If Ben checks the ballot paper and saves it again" in ann.send(path).text
    form = {"revision": ben.revision(path + "/paper"), "title": "Shared", "method1": "motion"}
    ben.send(f"{path}/paper", {**form, "action": "save"})
    assert "must check and seal it. This can be done by Ann." in ben.send(path).text
    ann.seal(path)
    changed = {"action": "extend", "closes": "2099-01-31T18:00", "id": "07" * 16}
    ann.send(path, {**changed, "seen": seen(ann, path)})
    ben.send(path, {"action": "confirm", "id": changed["id"], "seen": seen(ben, path)})
    letters = ann.send(f"{path}/links", {"who": "all", "form": "letters"})
    assert "31 January 2099, 18:00" in letters.text


@pytest.mark.long
def test_a_change_counts_when_the_whole_form_has_arrived(cluster: AnyCluster) -> None:
    ann, ben = (Browser(cluster, "TX", officer(cluster, name)) for name in ("Ann", "Ben"))
    path = ann.new_vote("Slow")
    ann.send(f"{path}/members", {"revision": "1"}, file=b"name\nZoe\n")
    body = b"action=delete"
    slow = HTTPConnection(ann.host, timeout=SECONDS_MAX)
    slow.putrequest("POST", path)
    for header in (("cookie", ann.cookie), ("content-length", str(len(body)))):
        slow.putheader(*header)
    slow.endheaders()
    assert ben.send(path).status == 200  # meanwhile, the site has read the headers of the other one
    ben.seal(path)
    slow.send(body)
    slow.getresponse().read()
    slow.close()
    assert "Zoe" in ben.send(f"{path}/members").text


@pytest.mark.long
def test_sealing_continues_after_a_kill(cluster: AnyCluster) -> None:
    ann, ben = (Browser(cluster, "TX", officer(cluster, name)) for name in ("Ann", "Ben"))
    path = ann.new_vote("Interrupted")
    ann.send(f"{path}/members", {"revision": "1"}, file=b"name\nZoe\n")
    store = OfficeStore(office_file(cluster.run_dir, "TX"))
    freeze(store, path.removeprefix("/office/"), int(ben.revision(path)), "Ben")
    store.close()
    assert "Sealing was interrupted" in ann.send(path).text
    assert ann.send(path, {"action": "seal"}).location == path
    assert "Ready to open" in ann.send(path).text


@pytest.mark.long
def test_a_full_disk_loses_nothing(cluster: AnyCluster) -> None:
    ann = Browser(cluster, "TX", officer(cluster, "Ann"))
    path = ann.new_vote("Full")
    store = OfficeStore(office_file(cluster.run_dir, "TX"))
    with store.change():  # another program has locked the file for longer than the site waits
        answer = ann.send(f"{path}/members", {"revision": "1"}, file=b"name\nZoe\n")
        assert "nothing was saved" in answer.text
    store.close()
    assert "Full" in ann.send(path).text
