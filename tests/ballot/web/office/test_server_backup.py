"""On a single server, `ballot backup` takes the place of the backup of each vote."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.election.messages import BackupRestored
from ballot.installation import Installation
from ballot.office.backup import note_server_backup
from ballot.office.mail.mail_texts import TEMPLATES
from tests.ballot.samples import AT
from tests.ballot.web.board_site import CHAIR, KEY, PATH, board_site, words

NO_BACKUP = "This server has no backup yet."


@pytest.fixture
def board(tmp_path, monkeypatch):
    with board_site(tmp_path) as board:
        alone = Installation(alone=True, one_computer=True, name="Chess club")
        monkeypatch.setattr(board.office.reader, "installation", alone)
        vote = board.store.vote(KEY)
        board.store.save(replace(vote, backup_at=0, paper=replace(vote.paper, time_zone="UTC")))
        yield board


def test_mails_need_no_backup_of_the_vote(board):
    assert "Send it to 3 members" in words(board.send("Ann", f"{PATH}/mail").text)
    usual = TEMPLATES["invitation"]
    form = {"kind": "invitation", "subject": usual.subject, "text": usual.text, "action": "send"}
    assert "3 emails have been queued" in words(board.press("Ann", f"{PATH}/mail", **form).text)


@pytest.mark.long
def test_officers_read_whether_the_server_has_a_backup(board, tmp_path):
    def pages():
        sent = (board.send("Ann", f"{PATH}/{page}").text for page in ("mail", "backup"))
        return [words(each.partition("<main")[2].partition("</main>")[0]) for each in sent]

    for page in pages():
        assert NO_BACKUP in page
        assert "community's site" not in page
    note_server_backup(tmp_path, 1_800_000_000_000)
    mail, backup = pages()
    assert NO_BACKUP not in mail + backup
    assert "This server was last backed up on 2027-01-15 08:00 (UTC)." in backup


@pytest.mark.long
def test_no_page_makes_or_loads_the_backup_of_one_vote(board):
    answers = [
        board.press("Ann", f"{PATH}/backup", passphrase="four odd little words"),
        board.send("", "/office/restore"),
        board.send("", "/office/restore", "POST", data={"token": "x"}),
    ]
    assert [each.status_code for each in answers] == [404] * 3


@pytest.mark.long
def test_after_a_restore_officers_are_asked_to_tell_the_members(board):
    assert "must vote again" not in board.send("Ann", f"{PATH}/mail").text
    event = BackupRestored(2, "CA-A-1", AT, recovered=True, backup_at=AT)
    board.writers[CHAIR].ledger.projections.apply([event])
    page = words(board.send("Ann", f"{PATH}/mail").text)
    assert "Later ballots and changes are missing. Tell all members" in page

    first, second = (board.press("Ann", f"{PATH}/mail", action="restored") for _ in range(2))
    assert "emails have been queued" in first.text
    assert "nobody left" in second.text
    outbox = words(board.send("Ann", "/office/outbox").text)
    assert "please vote again with the same link" in outbox


@pytest.mark.long
def test_after_a_restore_the_ballot_and_the_page_of_the_vote_say_so_first(board):
    board.both(action="open")
    assert "changes are missing" not in board.send("", f"/vote/{CHAIR}").text
    event = BackupRestored(2, "CA-A-1", AT, recovered=True, backup_at=AT)
    board.writers[CHAIR].ledger.projections.apply([event])
    ballot = words(board.send("", f"/vote/{CHAIR}").text)
    assert "changes are missing. If you voted after that time, please vote again." in ballot
    top = board.send("Ann").text.partition('id="now"')[0]
    assert "changes are missing. Tell all members" in words(top)
