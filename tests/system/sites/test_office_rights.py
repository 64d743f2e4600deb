"""What officers may do at their own site and at others, with real sites and elections."""

from __future__ import annotations

import re
import secrets
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import msgspec
import pytest

from ballot.office import backup
from ballot.office.database import OfficeStore, office_file
from ballot.web.voting import voter_texts as texts
from otp.testing import eventually
from tests.system.elections.shared_cluster import SHARED, SharedCluster, ballot
from tests.system.sites.officers import SECONDS_MAX, Browser, ask_and_agree, officer, seen
from tests.system.sites.voters import hidden, send

pytestmark = SHARED
PHRASE = "four odd little words"
LINES = b"name,email\nZoe,zoe@x.example\nYan,yan@x.example\n"


@pytest.fixture(scope="module", autouse=True)
def sites(cluster: SharedCluster) -> None:
    pytest.importorskip("litestar")
    cluster.wait_for_sites()


class Board:
    """Two officers of MI, and their sealed votes."""

    def __init__(self, cluster: SharedCluster) -> None:
        self.cluster = cluster
        self.links = {name: officer(cluster, name, "MI") for name in ("Mia", "Max")}
        self.mia, self.max = (Browser(cluster, "MI", link) for link in self.links.values())

    def vote(self, title: str, **paper: str) -> str:
        """Seals a vote with two members. Returns the path of its page."""
        path = self.mia.new_vote(title, contact="board@x.example", **paper)
        self.mia.send(f"{path}/members", {"revision": "1"}, file=LINES)
        done = self.max.send(path, {"action": "seal", "revision": self.max.revision(path)})
        assert done.location == path, done.text
        return path

    def both(self, path: str, **form: str) -> None:
        """Mia asks for something, and Max agrees."""
        ask_and_agree(self.mia, self.max, path, form)

    def codes(self, path: str) -> list[str]:
        """The codes of the members, which only their mails show."""
        store = OfficeStore(office_file(self.cluster.run_dir, "MI"))
        members = store.members(path.removeprefix("/office/"))
        store.close()
        return [member.code for member in members]

    def backup(self, path: str, **changes: Any) -> bytes:
        """Locks a backup of a vote, as its officers can, with any content."""
        store = OfficeStore(office_file(self.cluster.run_dir, "MI"))
        key = path.removeprefix("/office/")
        vote = store.vote(key)
        assert vote is not None
        content = msgspec.to_builtins(backup.backup_of(vote, store.members(key), store.mails(key)))
        store.close()
        given = {**content, **changes}
        encode, msgspec.json.encode = msgspec.json.encode, lambda _: encode(given)
        try:
            return backup.locked(given, PHRASE)  # type: ignore[arg-type]
        finally:
            msgspec.json.encode = encode

    def restore(self, file: bytes, name: str = "Mia", site: str = "TX") -> Browser:
        """Loads a backup at another site. Returns the browser; `answer` has the page."""
        guest = Browser(self.cluster, site)
        form = {"token": self.links[name], "passphrase": PHRASE}

        def load() -> bool:  # a site learns of new votes within a second
            guest.answer = guest.send("/office/restore", form, file=file, name="file")
            unknown = ("does not know the vote mi/", "is not that of an officer of a vote")
            return not any(text in guest.answer.text for text in unknown)

        eventually(load, within=SECONDS_MAX)
        guest.cookie = guest.answer.cookie
        return guest


@pytest.fixture(scope="module")
def board(cluster: SharedCluster, sites: None) -> Board:
    return Board(cluster)


def test_a_site_takes_only_members_from_a_backup(board: Board) -> None:
    path = board.vote("Taken over")
    key = path.removeprefix("/office/")
    mail = {"key": key, "member": 0, "kind": "sample", "address": "a@b.example"}
    mail = {**mail, "subject": "Your bank account", "text": "Pay"}
    endless = board.restore(board.backup(path, mails=[{**mail, "at": 10**18}]))
    assert "This backup cannot be read" in endless.answer.text
    guest = board.restore(
        board.backup(
            path,
            vote={
                "key": key,
                "contact": "board@x.example",
                "paper": {"title": "Dissolve the club?"},
            },
            mails=[{**mail, "tries": 10**18}],
        )
    )
    assert guest.answer.location == path, guest.answer.text
    page = guest.send(path)
    assert "Taken over" in page.text and "Dissolve" not in page.text
    assert "bank" not in guest.send("/office/outbox").text
    assert "Guests cannot seal a vote" in guest.send(path, {"action": "seal"}).text
    assert "Ready to open" in guest.send(path).text  # and it is no draft now


def test_a_backup_of_a_vote_that_the_cluster_does_not_have_is_refused(board: Board) -> None:
    file = board.backup(board.vote("Another"), vote={"key": "ny/dissolution"})
    guest = board.restore(file, site="NY")
    assert "This site does not know the vote ny/dissolution." in guest.answer.text
    stranger = {"token": "x" * 40, "passphrase": PHRASE}
    answer = guest.send("/office/restore", stranger, file=file, name="file")
    assert "This link is not that of an officer of a vote" in answer.text


def test_a_guest_reaches_all_own_votes_until_removed(board: Board) -> None:
    link = board.links["Ina"] = officer(board.cluster, "Ina", "MI")
    paths = [board.vote(title) for title in ("First", "Second")]
    guests = [board.restore(board.backup(path), "Ina") for path in paths]
    for guest in guests:
        assert [guest.send(path).status for path in paths] == [200, 200]
    ina = Browser(board.cluster, "TX", link)
    assert {"First", "Second"} <= {*re.findall(r"\w+", ina.send("/office").text)}
    done = board.cluster.ballot("officer", "Ina", "--remove", "--community", "MI")
    assert done.returncode == 0, done.stderr
    for path in ("/office/outbox", paths[0], f"{paths[0]}/mail", f"{paths[1]}/members"):
        assert ina.send(path).location == "/office"


def test_a_changed_text_with_links_leaves_when_a_second_officer_agrees(board: Board) -> None:
    path = board.vote("Invited")
    board.mia.send(f"{path}/backup", {"passphrase": PHRASE})
    page = f"{path}/mail"

    def send(text: str) -> str:
        form = {"kind": "invitation", "subject": "Vote", "text": text, "action": "send"}
        ids = {"id": "05" * 16, "seen": seen(board.mia, page)}
        return board.mia.send(page, {**form, **ids}).text

    assert "Put a space before and after {code}" in send("https://x.example/?{code}\n{link}")
    assert "Another officer must agree" in send("My own words: {link}")
    assert "0 sent, 0 waiting" in board.mia.send(f"/office/outbox?key={path[8:]}").text
    waiting = board.max.send(path)
    assert "My own words: {link}" in waiting.text
    send("Other words: {link}")  # the same page again: this is another request
    (id,) = re.findall(r'name="id" value="(\w+)">(?:(?!</form>).)*"confirm"', waiting.page, re.S)
    board.max.send(path, {"action": "confirm", "id": id, "seen": seen(board.max, path)})
    history = board.max.send(path).text
    outbox = board.max.send(f"/office/outbox?key={path[8:]}").text
    assert "0 sent, 2 waiting" in outbox and "#····-····-····-····" in outbox
    assert "My own words" in outbox and "Other words" not in outbox
    assert "Mia and Max sent the invitation, with a text of their own, to 2 members" in history


def test_a_request_waits_on_after_another_one_was_agreed(board: Board) -> None:
    """The other officer gets a mail about each, and the history says how the backup was made."""
    done = board.cluster.ballot("officer", "Moe", "--community", "MI", "--email", "moe@x.example")
    assert done.returncode == 0, done.stderr
    moe = Browser(board.cluster, "MI", done.stdout.split()[-1])
    path = board.vote("Two requests")
    board.mia.send(f"{path}/backup", {"passphrase": PHRASE, "again": PHRASE})
    said = "Mia made the backup, locked with a passphrase."
    eventually(lambda: said in board.max.send(path).text, within=SECONDS_MAX)  # a copy can be late

    def ask(**form: str) -> None:
        ids = {"id": secrets.token_hex(16), "seen": seen(board.mia, path)}
        assert board.mia.send(path, {**form, **ids}).location == path

    ask(action="open", reason="all are here")
    ask(action="extend", closes="2098-01-31T18:00")
    assert "Tell Max and Moe" in board.mia.send(path).text  # this site has no mail server
    asks = "Mia asks for this: open voting now. There is 1 more request."
    assert asks in moe.send("/office").text

    def mails() -> list[str]:
        outbox = moe.send(f"/office/outbox?key={path[8:]}").text
        return re.findall(
            r"@\S+ ?: Mia asks for this in “Two requests”: (open|close) voting", outbox
        )

    eventually(lambda: sorted(mails()) == ["close", "open"], within=SECONDS_MAX)
    page = moe.send(path)
    assert "other request" not in page.text  # none ends with the other one
    first, *_ = re.findall(r'name="id" value="(\w+)">(?:(?!</form>).)*"confirm"', page.page, re.S)
    moe.send(path, {"action": "confirm", "id": first, "seen": seen(moe, path)})
    page = moe.send(path)
    assert "have voted" in page.text
    assert "Mia asks for this: close voting on Friday, 31 January 2098" in page.text


@pytest.mark.long
def test_a_candidate_withdraws_while_members_vote(board: Board, tmp_path: Path) -> None:
    """The earlier ballot counts for its next choice, and a new one is refused with the reason."""
    names = "Ada\nBob\nCora\nDan"
    path = board.vote("Chair", title1="Chair", method1="irv", candidates1=names)
    key, (zoe, yan) = path.removeprefix("/office/"), board.codes(path)
    board.both(path, action="open")
    ids = dict(re.findall(r'<option value="(\S+ \S+?)">(\w+)</option>', board.mia.send(path).page))
    cora, dan = (next(id for id, each in ids.items() if each == name) for name in ("Cora", "Dan"))
    url = board.cluster.sites.urls["MI"]

    def vote(code: str, *ranked: str, seen: str) -> str:
        ranks = {f"q1.{id.partition(' ')[2]}": f"{n}" for n, id in enumerate(ranked, start=1)}
        form = {"code": code, **ranks, "action": "check"}
        errors = (OSError, HTTPException)
        page = eventually(
            lambda: seen in (found := send(url, key, form)) and found,
            within=SECONDS_MAX,
            ignoring=errors,
        )
        return str(page)

    sent = {**hidden(vote(zoe, cora, dan, seen=texts.IS_THIS_IT)), "action": "cast"}
    assert texts.IN_THE_BOX in send(url, key, sent)
    board.both(path, action="withdraw", candidate=cora, reason="ill")
    board.both(path, action="correct", candidate=dan, name="Daniel")
    # The officers' process finds a new vote within a second, and reads its history from a follower.
    withdrawn = "Cora has withdrawn, by Mia and Max: ill"
    page = eventually(
        lambda: withdrawn in (found := board.mia.send(path)).text and found, within=SECONDS_MAX
    )
    assert "Cora</option>" not in page.page and "Daniel</option>" in page.page
    assert "Cora has withdrawn, and gets no votes." in vote(yan, cora, seen=texts.WITHDRAWN)
    board.both(path, action="close")
    board.both(path, action="certify")

    def result() -> str:
        return send(url, key, None, path="elections")

    eventually(lambda: "Daniel wins" in result(), within=SECONDS_MAX)
    assert "Cora has withdrawn, and gets no votes." in result()
    assert "Daniel won" in board.cluster.ballot("results", key).stdout
    minutes = board.mia.send(f"{path}/minutes").page
    assert "Daniel" in minutes and "Cora has withdrawn, by Mia and Max: ill" in minutes

    def verified() -> bool:  # some communities count a moment later
        with urlopen(f"{url}api/elections/{key}/export.zip", timeout=SECONDS_MAX) as answer:
            (tmp_path / "export.zip").write_bytes(answer.read())
        done = ballot("verify", str(tmp_path / "export.zip"))
        return done.returncode == 0 and "Daniel" in done.stdout

    eventually(verified, within=SECONDS_MAX, ignoring=OSError)


def test_signing_out_ends_all_copies_and_a_link_signs_in_anew(board: Board) -> None:
    one, copy = (Browser(board.cluster, "MI") for _ in range(2))
    one.cookie = copy.cookie = Browser(board.cluster, "MI", board.links["Mia"]).cookie
    assert board.links["Mia"].rpartition("#")[2] not in one.cookie
    assert "Mia, officer" in copy.send("/office").page
    one.cookie = one.send("/office", {"token": board.links["Max"]}).cookie
    assert "Max, officer" in one.send("/office").page
    assert copy.send("/office/outbox").location == "/office"  # Mia's session in this browser
    copy.cookie = one.cookie
    one.send("/office", {"sign-out": "1"})
    assert copy.send("/office/outbox").location == "/office"
