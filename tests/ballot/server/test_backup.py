"""`ballot backup` and the restore, on folders without processes."""

from __future__ import annotations

import errno
import fcntl
import getpass
import io
import os
import shutil
import sys
import tempfile
import tracemalloc
from contextlib import closing
from pathlib import Path

import lmdb
import pytest

from ballot.cli.command_line import main
from ballot.cluster.node import ClusterError
from ballot.election import messages as m
from ballot.office import backup as of_vote
from ballot.office.backup import server_backup_at
from ballot.office.database import Mail, Member, OfficerSession, StoredVote
from ballot.office.draft.form import DraftForm
from ballot.report.history import sentence
from ballot.server import backup, backup_file, backup_source, start
from ballot.server.backup import back_up, restore
from ballot.server.backup_file import Entries, OfficeTables, RecordStore, read_lock, read_parts
from ballot.server.backup_source import log_folder
from ballot.server.backup_target import Restored
from ballot.web.secret.key_file import KeyFile, keys_file
from ballot.web.secret.key_folder import ID_FILE
from otp.copies.sleeping_files import read_mark
from otp.copies.store import Store
from tests.ballot.server.saved_server import NODE, NODE_YAML, SMALL_FILES, SavedServer
from tests.support.errors import raises

PHRASE = "four odd little wörds"
OPEN, FINAL = "CLUB/open", "CLUB/final"
BACKUP_AT = 1_800_000_000_000


class Typed:
    """Standard input that has the same line for each command."""

    def __init__(self, line: bytes = f"{PHRASE}\n".encode(), *, terminal: bool = False) -> None:
        self._line, self.isatty = line, lambda: terminal

    @property
    def buffer(self) -> io.BytesIO:
        return io.BytesIO(self._line)


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(of_vote, "SCRYPT_COST", 2)
    monkeypatch.setattr(sys, "stdin", Typed())
    monkeypatch.setattr(backup, "now_ms", lambda: BACKUP_AT)


@pytest.fixture
def server(tmp_path) -> SavedServer:
    server = SavedServer.new(tmp_path / "old")
    with server.office() as office:
        for key in (OPEN, FINAL):
            office.save(StoredVote(key=key, paper=DraftForm(), sealed={key: server.create(key)}))
            office.save_members(key, [Member(number=1, name="Zoë", code="CODE", voted_at=5)])
            server.cast(key, "first")
    server.certify(FINAL)
    return server


@pytest.fixture
def file(server, tmp_path) -> Path:
    back_up(server.config, tmp_path / "votes.backup")
    return tmp_path / "votes.backup"


def restored(server: SavedServer, name: str = "new") -> SavedServer:
    file, folder = server.folder.with_name("votes.backup"), server.folder.with_name(name)
    back_up(server.config, file)
    restore(file, folder)
    return SavedServer(folder)


def parts(file: Path) -> list[backup_file.Part]:
    with file.open("rb") as source:
        return [*read_parts(source, read_lock(source), PHRASE)]


def meanwhile(monkeypatch, change) -> None:
    """Makes a change once, after the backup has read the logs."""
    real, left = backup_source._entries_after, [change]

    def entries_after(node, key, end):
        yield from real(node, key, end)
        if key == OPEN and left:  # the last one
            left.pop()()

    monkeypatch.setattr(backup_source, "_entries_after", entries_after)


# ------------------------------------------------------------ what comes back


def test_a_restore_has_the_final_logs_the_members_and_the_key_that_signs(server):
    with server.office() as office:
        office.set_officer(m.Officer("Ann", m.credential_hash("token")))
        office.save_session(OfficerSession(b"id", b"officer", b"token", BACKUP_AT * 2))
    new = restored(server)
    assert new.entries(FINAL) == server.entries(FINAL)
    for name in (*SMALL_FILES, "node.yaml"):
        assert (new.folder / name).read_bytes() == (server.folder / name).read_bytes()
        assert (new.folder / name).stat().st_mode & 0o077 == 0
    with new.office() as office, server.office() as before:
        assert (office.votes(), office.members(OPEN)) == (before.votes(), before.members(OPEN))
        assert (office.officer("token"), office.session(b"id")) == ("Ann", None)
    assert server_backup_at(server.folder) == server_backup_at(new.folder) == BACKUP_AT


def test_votes_that_were_not_final_name_the_backup_before_any_process_starts(server, capsys):
    server.create("CLUB/sealed", is_open=False)
    new = restored(server)
    for key in (OPEN, "CLUB/sealed"):
        *before, last = new.history(key)
        assert before == server.history(key)
        assert (last.kind, sentence(last, "Europe/Berlin")) == (
            "restored",
            "The server was restored from its backup of 2027-01-15 09:00 (Europe/Berlin). "
            "Later ballots and changes are missing.",
        )
        with new.store(key) as store:
            state, record = store.state(), new.record(key)
        assert (state.voter, state.commit) == (True, state.last.position)
        assert state.last.epoch == state.promised == record.epoch
        assert record.incarnations == {NODE: state.incarnation}
    assert [*new.ledger(OPEN).election.cast] == ["first"]
    assert f"missing:\n  {OPEN}\n  CLUB/sealed\ntell their officers" in capsys.readouterr().out
    assert [each.kind for each in restored(new, "again").history(OPEN)].count("restored") == 2


def test_a_backup_has_no_keys_of_envelopes(server):
    with closing(KeyFile(keys_file(server.folder, "CLUB"))) as keys:
        keys.first(OPEN, "key", lambda: b"a private key")
    new = restored(server)
    assert b"a private key" not in repr(parts(new.folder.with_name("votes.backup"))).encode()
    assert not keys_file(new.folder, "CLUB").exists()


def test_a_backup_has_the_locks_but_nothing_that_leads_to_the_working_keys(server):
    server.config.write_text(f"{NODE_YAML}key_dir: /state/of/the/old/server\n")
    (server.folder / ID_FILE).write_text("0123")
    with server.office() as office:
        office.replace_locks(OPEN, {b"Ann": b"a lock"})
    new = restored(server)
    with new.office() as office:
        assert office.locks(OPEN) == {b"Ann": b"a lock"}
    assert (new.node.key_dir, (new.folder / ID_FILE).exists()) == (None, False)


def test_a_backup_is_locked_and_private(file):
    assert not any(text in file.read_bytes() for text in (b"CODE", b"CLUB", b"content of"))
    assert file.stat().st_mode & 0o077 == 0


@pytest.mark.long
def test_an_election_that_sleeps_goes_on_sleeping(server):
    server.put_to_sleep(FINAL)
    new = restored(server)
    assert new.record(FINAL) == server.record(FINAL)
    assert new.entries(FINAL) == server.entries(FINAL)
    assert read_mark(log_folder(new.node, FINAL)) == new.record(FINAL).asleep.hash


@pytest.mark.long
def test_paths_of_the_node_file_never_lead_into_the_old_folder(server):
    text = NODE_YAML.replace("memory_dir: ", f"memory_dir: {server.folder}/")
    server.config.write_text(text)
    before = server.entries(OPEN)
    new = restored(server)
    assert Path(new.node.memory_dir) == new.folder / "elections"
    assert (server.entries(OPEN), new.entries(OPEN)[:-1]) == (before, before)


@pytest.mark.long
def test_a_large_server_needs_little_memory(server):
    for number in range(60):
        server.add(OPEN, m.MailsSent, "invitation", number, "", "x" * 500_000)
    with server.office() as office:
        office.save_members(OPEN, (Member(number=n, name="x" * 3_000) for n in range(10_000)))
    tracemalloc.start()
    try:
        new = restored(server)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 15e6 < 60e6 < new.folder.with_name("votes.backup").stat().st_size


# ------------------------------------------------------------ while people vote


def test_a_vote_that_ends_during_a_backup_is_not_restored_as_open(server, monkeypatch):
    """Its locks go when it ends, so the open vote would have no key."""
    meanwhile(monkeypatch, lambda: server.certify(OPEN))
    assert restored(server).ledger(OPEN).election.status == "certified"


def test_logs_are_read_before_their_records_and_the_file_of_the_officers(server, monkeypatch):
    def finish() -> None:
        server.cast(OPEN, "late")
        server.certify(OPEN)
        server.set_record(OPEN, epoch=1)
        server.put_to_sleep(OPEN)
        with server.office() as office:
            office.update(OPEN, closed_at=7, ended_at=7, contact="later")

    monkeypatch.setattr(backup_source, "ENDS_LOCKS", ())  # as in the backups of 0.9.0
    meanwhile(monkeypatch, finish)
    new = restored(server)
    kinds = [*dict.fromkeys(map(type, parts(new.folder.with_name("votes.backup"))))]
    assert kinds[1:4] == [Entries, RecordStore, OfficeTables]
    assert new.ledger(OPEN).election.status == "open"
    assert (new.record(OPEN).asleep, new.record(OPEN).summary) == (None, "")
    with new.office() as office:
        vote = office.vote(OPEN)
    assert (vote.contact, vote.closed_at, vote.ended_at) == ("later", 0, 0)


@pytest.mark.long
def test_the_logs_know_each_code_that_a_member_gets_during_the_backup(server, monkeypatch):
    def change_people() -> None:
        server.add(FINAL, m.VotersAdded, (bytes(16),))
        server.create("CLUB/new")

    meanwhile(monkeypatch, change_people)
    new = restored(server)
    assert new.entries(FINAL) == server.entries(FINAL)
    assert new.ledger("CLUB/new").election.status == "open"


@pytest.mark.long
def test_an_election_whose_first_writer_has_not_begun_is_left_out(server):
    server.set_record("CLUB/begun", status="pending")
    assert restored(server).record("CLUB/begun") is None


def test_only_mails_that_are_still_true_leave_after_a_restore(server, capsys):
    secret = "CLUB/secret"
    kinds = ("invitation", "new link", "receipt", "reminder", "result", "void", "request")
    with server.office() as office:
        office.save(
            StoredVote(key=secret, paper=DraftForm(), sealed={secret: server.create(secret)})
        )
        for key in (OPEN, FINAL, secret):
            fields = {"key": key, "member": 1, "address": "", "subject": "", "text": ""}
            office.add_mails(Mail(kind=kind, **fields) for kind in kinds)
    server.add(secret, m.KeyMade, "outer", b"", b"", b"")
    with restored(server).office() as office:
        waiting = {
            key: [mail.kind for mail in office.mails(key) if mail.state == "waiting"]
            for key in (OPEN, FINAL, secret)
        }
        assert waiting == {OPEN: ["invitation", "new link"], FINAL: [*kinds[:-1]], secret: []}
        assert office.member(OPEN, 1).voted_at == 0  # the site tells her if it finds her ballot
    assert f"{secret} (secret: officers can only declare it void)" in capsys.readouterr().out


# ------------------------------------------------------------ whole, or not at all


class Killed(BaseException):
    """Nothing runs after this."""


@pytest.mark.parametrize("moves", [0, 3, 8])
def test_a_killed_restore_leaves_no_server_and_can_be_repeated(file, tmp_path, monkeypatch, moves):
    folder, rename, left = tmp_path / "new", Path.rename, [*range(moves)]

    def rename_or_die(path, target):
        if not left:
            patch.setattr(backup, "_clear_unfinished", lambda folder: None)
            raise Killed
        left.pop()
        return rename(path, target)

    with monkeypatch.context() as patch, pytest.raises(Killed):
        patch.setattr(Path, "rename", rename_or_die)
        restore(file, folder)
    assert len(os.listdir(folder)) == moves + 1
    assert not (folder / "node.yaml").exists()
    restore(file, folder)
    assert [each.kind for each in SavedServer(folder).history(OPEN)].count("restored") == 1
    assert not (folder / backup.UNFINISHED).exists()


def test_all_is_on_the_disk_before_it_gets_its_name(server, tmp_path, monkeypatch):
    synced, fsync = list[str](), os.fsync

    def note(file: int) -> None:
        synced.append(os.readlink(f"/proc/self/fd/{file}"))
        fsync(file)

    monkeypatch.setattr(os, "fsync", note)
    new = restored(server)
    assert synced[:2] == [str(tmp_path / ".votes.backup.new"), str(tmp_path)]
    before = new.folder / backup.UNFINISHED
    assert {str(before / p.relative_to(new.folder)) for p in new.folder.rglob("*")} <= {*synced}
    assert synced[-1] == str(new.folder)


def full(*_) -> None:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test_a_full_disk_keeps_the_last_backup(server, file, monkeypatch):
    before = file.read_bytes()
    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(ClusterError, match="No space left on device; no backup was made: free"):
        back_up(server.config, file)
    assert (file.read_bytes(), sorted(os.listdir(file.parent))) == (before, ["old", file.name])


def test_a_full_disk_restores_nothing(file, tmp_path, monkeypatch):
    def fail(*_) -> None:
        raise lmdb.DiskError("No space left on device")

    monkeypatch.setattr(Store, "_write", fail)
    with pytest.raises(ClusterError, match=r"restored into [^;]*: No space left on device; check"):
        restore(file, tmp_path / "new")
    assert not (tmp_path / "new").exists()


def test_two_backups_never_write_the_same_file(server, tmp_path):
    with (tmp_path / ".votes.backup.new").open("wb") as other:
        other.write(bytes(100_000))
        other.flush()
        fcntl.flock(other, fcntl.LOCK_EX)
        with pytest.raises(ClusterError, match="another backup is writing"):
            back_up(server.config, tmp_path / "votes.backup")
    assert restored(server).entries(FINAL)  # the other one was killed
    assert (tmp_path / "votes.backup").stat().st_size < 100_000


@pytest.mark.long
@pytest.mark.parametrize("harm", ["bit", "short", "folder", "emptied", "record"])
def test_a_damaged_server_does_not_replace_the_last_backup(server, file, harm):
    before, log = file.read_bytes(), log_folder(server.node, OPEN)
    if harm == "bit":
        (log / "data.mdb").write_bytes((log / "data.mdb").read_bytes().replace(b"first", b"fir5t"))
    elif harm == "short":
        (log / "data.mdb").write_bytes((log / "data.mdb").read_bytes()[:8192])
    elif harm == "record":
        log.rename(log.with_name("CLUB~other"))
    else:
        shutil.rmtree(log)
    if harm == "emptied":
        Store(log, key=OPEN).close()
    with pytest.raises(ClusterError, match="no backup was made; next: ballot recover"):
        back_up(server.config, file)
    assert file.read_bytes() == before


# ------------------------------------------------------------ bad input


def _changed(content: bytes, at: int) -> bytes:
    return content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]


BAD_FILES = {
    "is empty": lambda content: b"",
    "the end of the file is missing": lambda content: content[:-30],
    "is incomplete": lambda content: content[: -(4 + 16 + len(b"\x81\xa4type\xa3end"))],
    "is damaged": lambda content: _changed(content, len(content) - 100),
    "is damaged;": lambda content: _changed(content, len(backup_file.MAGIC) + 1),
    "as a binary file": lambda content: content.replace(b"\n", b"\r\n"),
    "is a backup of a single vote": lambda content: of_vote.MAGIC + content,
    "has format 2, .* install a newer": lambda content: content.replace(b" 1\n", b" 2\n", 1),
    "is not a server backup": lambda content: b"name,email\n",
}


@pytest.mark.long
def test_a_bad_file_gets_its_own_error_and_restores_nothing(file, tmp_path):
    content = file.read_bytes()
    for error, change in BAD_FILES.items():
        file.write_bytes(change(content))
        with pytest.raises(ClusterError, match=f"^{file} .*{error}"):
            restore(file, tmp_path / "new")
        assert not (tmp_path / "new").exists()
    with pytest.raises(ClusterError, match="No such file"):
        restore(tmp_path / "missing", tmp_path / "new")


def test_a_wrong_passphrase_restores_nothing(file, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "stdin", Typed(b"four other words\n"))
    with pytest.raises(ClusterError, match="different passphrase"):
        restore(file, tmp_path / "new")
    assert not (tmp_path / "new").exists()


def test_only_an_unused_folder_is_filled(server, file, tmp_path):
    before = sorted(server.folder.rglob("*"))
    with pytest.raises(ClusterError, match=r"old is not empty: .* restore into a new folder"):
        restore(file, server.folder)
    assert sorted(server.folder.rglob("*")) == before
    with pytest.raises(ClusterError, match="is in RAM"):
        restore(file, Path("/dev/shm/a-server-in-ram"))
    (tmp_path / "disk" / "lost+found").mkdir(parents=True)
    (tmp_path / "disk").chmod(0o755)
    restore(file.rename(tmp_path / "disk" / file.name), tmp_path / "disk")
    assert SavedServer(tmp_path / "disk").entries(FINAL)


def test_a_backup_replaces_no_other_file(server):
    for other in (server.config, server.folder):
        with raises(ClusterError, "exists", "not a server backup"):
            back_up(server.config, other)
    assert server.config.read_text() == NODE_YAML


def test_the_command_backs_up_a_server_and_no_cluster(server, tmp_path, capsys):
    command = ["backup", str(tmp_path / "votes.backup"), "--dir", str(server.folder)]
    assert main(command) == main([*command, "--check"]) == 0
    assert "is an intact backup from 2027-01-15 08:00 (UTC)" in capsys.readouterr().out
    server.config.write_text(NODE_YAML.replace("copies: 1", "copies: 5"))
    assert main(command) == 1
    assert "belongs to a cluster" in capsys.readouterr().err
    server.config.unlink()
    assert main(command) == 1
    assert "was not set up by `ballot serve`" in capsys.readouterr().err


def test_the_passphrase_can_come_from_a_file_of_any_editor(file, monkeypatch):
    for line in (f"\ufeff{PHRASE} \r\n", PHRASE, PHRASE.replace("ö", "o\u0308") + "\n\n"):
        monkeypatch.setattr(sys, "stdin", Typed(line.encode()))
        assert backup.check(file) == BACKUP_AT


@pytest.mark.parametrize(
    ("line", "error"),
    [
        (b"", "no passphrase was given: type it in a terminal, or add `< FILE`"),
        (b"short\n", "at least 10 characters"),
        (b"1234567890\n", "easy to guess"),
        (PHRASE.encode("utf-16"), "not valid UTF-8"),
    ],
)
def test_a_new_passphrase_must_be_good(monkeypatch, line, error):
    monkeypatch.setattr(sys, "stdin", Typed(line))
    with pytest.raises(ClusterError, match=error):
        backup.ask_passphrase(is_new=True)


def test_a_terminal_asks_twice_for_a_new_passphrase(monkeypatch):
    answers = iter([PHRASE, PHRASE, PHRASE, f"{PHRASE}!", PHRASE])
    monkeypatch.setattr(sys, "stdin", Typed(terminal=True))
    monkeypatch.setattr(getpass, "getpass", lambda prompt: next(answers))
    assert backup.ask_passphrase(is_new=True) == PHRASE
    with pytest.raises(ClusterError, match="do not match"):
        backup.ask_passphrase(is_new=True)
    assert backup.ask_passphrase(is_new=False) == PHRASE


def test_nobody_must_vote_again_if_all_unfinished_votes_have_lost_their_keys(tmp_path):
    lost = Restored(BACKUP_AT, 2, unfinished=(OPEN,), locked=(), lost=(OPEN,))
    assert "vote again" not in " ".join(backup._report(lost, tmp_path))


@pytest.mark.long
@pytest.mark.parametrize("other", ["officer.token", "community-CLUB.key"])
def test_a_restored_server_does_not_start_beside_the_old_one(server, monkeypatch, other):
    new = restored(server)
    monkeypatch.setattr(start, "running_clusters", lambda: [server.folder, new.folder])
    (new.folder / other).write_text("another one")
    with raises(ClusterError, "same votes", "stop it"):
        start.check_no_twin(new.folder, new.node)
    for name in SMALL_FILES:
        (new.folder / name).write_text("of another club")
    start.check_no_twin(new.folder, new.node)


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_root_restores_its_private_backup_for_the_owner_of_the_folder(file):
    file.chmod(0o600)
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        folder = Path(name)
        os.chown(folder, 54_321, -1)  # no account has this id
        with pytest.raises(ClusterError, match="a directory that you own"):
            restore(file, folder, as_owner=True)
        shutil.chown(folder, "nobody")
        restore(file, folder, as_owner=True)
        assert {path.owner() for path in folder.rglob("*")} == {"nobody"}
