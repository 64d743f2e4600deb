"""What officers may do at their own site and at others."""

from __future__ import annotations

import re
import secrets
from typing import Any

import msgspec
import pytest

from ballot.office import backup
from tests.system.elections.clusters import (
    IN_MEMORY,
)
from tests.system.visitors.officers import PHRASE, Board, Browser, officer, seen

pytestmark = IN_MEMORY


def backup_of(board: Board, path: str, **changes: Any) -> bytes:
    """Locks a backup of a vote, as its officers can, with any content."""
    key = path.removeprefix("/office/")
    with board.store() as store:
        content = backup.backup_of(store.vote(key), store.members(key), store.mails(key))
    return backup.locked({**msgspec.to_builtins(content), **changes}, PHRASE)


def restore(board: Board, file: bytes, name: str = "Mia", site: str = "TX") -> Browser:
    """Loads a backup at another site. Returns the browser; `answer` has the page."""
    guest = Browser(board.cluster, site)
    form = {"token": board.links[name], "passphrase": PHRASE}
    guest.answer = guest.send("/office/restore", form, file=file, name="file")
    guest.cookie = guest.answer.cookie
    return guest


def test_a_site_takes_only_members_from_a_backup(board: Board) -> None:
    path = board.vote("Taken over")
    key = path.removeprefix("/office/")
    mail = {"key": key, "member": 0, "kind": "sample", "address": "a@b.example"}
    mail = {**mail, "subject": "Your bank account", "text": "Pay"}
    endless = restore(board, backup_of(board, path, mails=[{**mail, "at": 10**18}]))
    assert "This backup cannot be read" in endless.answer.text
    guest = restore(
        board,
        backup_of(
            board,
            path,
            vote={
                "key": key,
                "contact": "board@x.example",
                "paper": {"title": "Dissolve the club?"},
            },
            mails=[{**mail, "tries": 10**18}],
        ),
    )
    assert guest.answer.location == path, guest.answer.text
    page = guest.send(path)
    assert "Taken over" in page.text and "Dissolve" not in page.text
    assert "bank" not in guest.send("/office/outbox").text
    assert "Guests cannot seal a vote" in guest.send(path, {"action": "seal"}).text
    assert "Ready to open" in guest.send(path).text  # and it is no draft now


@pytest.mark.long
def test_a_backup_of_a_vote_that_the_cluster_does_not_have_is_refused(board: Board) -> None:
    file = backup_of(board, board.vote("Another"), vote={"key": "ny/dissolution"})
    guest = restore(board, file, site="NY")
    assert "This site cannot find the vote ny/dissolution." in guest.answer.text
    stranger = {"token": "x" * 40, "passphrase": PHRASE}
    answer = guest.send("/office/restore", stranger, file=file, name="file")
    assert "does not belong to an officer of any vote" in answer.text


def test_a_guest_reaches_all_own_votes_until_removed(board: Board) -> None:
    link = board.links["Ina"] = officer(board.cluster, "Ina", "MI")
    paths = [board.vote(title) for title in ("First", "Second")]
    guests = [restore(board, backup_of(board, path), "Ina") for path in paths]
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
    assert "Mia and Max began sending the invitation, in their own words, to 2 members" in history


@pytest.mark.long
def test_a_request_waits_on_after_another_one_was_agreed(board: Board) -> None:
    """The other officer gets a mail about each, and the history says how the backup was made."""
    done = board.cluster.ballot("officer", "Moe", "--community", "MI", "--email", "moe@x.example")
    assert done.returncode == 0, done.stderr
    moe = Browser(board.cluster, "MI", done.stdout.split()[-1])
    path = board.vote("Two requests")
    board.mia.send(f"{path}/backup", {"passphrase": PHRASE, "again": PHRASE})
    assert "Mia made a backup protected by a passphrase." in board.max.send(path).text

    def ask(**form: str) -> None:
        ids = {"id": secrets.token_hex(16), "seen": seen(board.mia, path)}
        assert board.mia.send(path, {**form, **ids}).location == path

    ask(action="open", reason="all are here")
    ask(action="extend", closes="2098-01-31T18:00")
    assert "Tell Max and Moe" in board.mia.send(path).text  # this site has no mail server
    asks = "Request from Mia: open voting now. There is 1 more request."
    assert asks in moe.send("/office").text

    board.cluster.settle()
    outbox = moe.send(f"/office/outbox?key={path[8:]}").text
    mails = re.findall(
        r"@\S+ ?: Mia has made a request in “Two requests”: (open|close) voting", outbox
    )
    assert sorted(mails) == ["close", "open"]
    page = moe.send(path)
    assert "other request" not in page.text  # none ends with the other one
    first, *_ = re.findall(r'name="id" value="(\w+)">(?:(?!</form>).)*"confirm"', page.page, re.S)
    moe.send(path, {"action": "confirm", "id": first, "seen": seen(moe, path)})
    page = moe.send(path)
    assert "have voted" in page.text
    assert "Request from Mia: close voting on Friday, 31 January 2098" in page.text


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
