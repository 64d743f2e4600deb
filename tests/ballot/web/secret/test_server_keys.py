"""A single server's folder opens nothing, and no loss of one thing loses a key."""

from __future__ import annotations

import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from ballot.election.messages import Officer, credential_hash
from ballot.installation import Installation
from ballot.office import database
from ballot.web.secret import key_folder
from ballot.web.secret.key_file import KeyFile, KeyFileError, keys_file, new_key
from ballot.web.secret.locks import link_key, unlocked
from ballot.web.secret.server_keys import ServerKeys
from tests.ballot.web.secret import one_server
from tests.ballot.web.secret.one_server import CODE, OTHER, VOTE, OneServer, files_with
from tests.support.earlier import ROOT


@pytest.fixture
def home(tmp_path):
    return tmp_path / "home"


@pytest.fixture
def server(home):
    made = OneServer(home)
    made.appoint("Ann", "ann")
    return made


def test_a_stored_lock_opens_for_ever():
    public = "020ed212cb1da23cc7afe96f12a995e0421dd3241579305e017a6119c3c87d7d"
    assert link_key("ann").hex() == public
    lock = bytes.fromhex(
        "e78e7c1532362c43ccde3d0a2b52d8a89b4e66ae8234090aa6d7cee51617771c"
        "8902e939978c499c8b0485e9e3b71a0fc3799a"
    )
    assert unlocked(lock, VOTE, "ann") == b"key"
    assert unlocked(lock, VOTE, "bob") is unlocked(lock, OTHER, "ann") is None


def test_the_folder_has_the_key_only_locked_and_each_link_unlocks_it(server):
    server.appoint("Bob", "bob")
    key = server.make()
    assert files_with(key, server.key_dir) and not files_with(key, server.folder)
    for token in ("ann", "bob"):
        server.lose_state_folder()
        assert (server.visit("a stranger"), server.keys.state(VOTE)) == ([], "locked")
        assert (server.visit(token), server.working_key()) == ([VOTE], key)


def test_a_new_link_gets_the_lock_of_the_old_one(server):
    key, (old,) = server.make(), server.locks().values()
    server.appoint("Ann", "new")
    assert not files_with(old, server.folder)
    server.lose_state_folder()
    assert (server.visit("ann"), server.visit("new"), server.working_key()) == ([], [VOTE], key)


def test_without_the_working_key_old_locks_stay_until_one_is_opened(server):
    server.appoint("Bob", "bob")
    key = server.make()
    server.lose_state_folder()
    server.appoint("Ann", "new")
    assert server.keys.state(VOTE) == "locked"
    assert (server.visit("ann"), server.working_key()) == ([VOTE], key)
    assert server.locks().keys() == {credential_hash("new"), credential_hash("bob")}


def test_the_last_lock_stays_when_its_officer_is_removed(server):
    server.make()
    with server.store() as store:
        store.remove_officer("Ann")
    server.visit("")
    assert server.locks().keys() == {credential_hash("ann")}


def test_a_visit_does_not_restore_the_key_of_opened_envelopes(server):
    server.make()
    server.lose_state_folder()
    assert (server.keys.admit("ann", lambda _: True), server.working_key()) == ([], None)


def test_the_lock_of_a_key_that_the_restored_log_lacks_is_replaced(server):
    """The backup has read the log before it named the key, and the locks afterwards."""
    first = server.make()
    server.lose_state_folder()
    second = server.make()
    server.lose_state_folder()
    server.visit("ann")
    assert server.working_key() == second != first


def test_a_key_of_an_earlier_version_stays_in_the_folder_and_gets_locks(home):
    server, key = OneServer(home), new_key()
    with closing(sqlite3.connect(database.office_file(server.folder, CODE))) as db:
        tables = database.TABLES + database.SINCE_FORMAT_2 + database.SINCE_FORMAT_3
        db.executescript(f"{tables} pragma user_version = 3;")
        with db:
            db.execute("insert into officers values ('Ann', ?, '')", (credential_hash("ann"),))
    with closing(KeyFile(keys_file(server.folder, CODE))) as old:
        old.put(VOTE, "key", key)

    server.visit("ann")
    assert unlocked(*server.locks().values(), VOTE, "ann") == key
    assert files_with(key, home) == [keys_file(server.folder, CODE)]
    assert not files_with(server.make(OTHER), server.folder)
    with server.store() as store:
        assert store.officers() == (Officer("Ann", credential_hash("ann")),)


def test_a_grown_server_never_locks_the_key_of_a_pair(server):
    with closing(KeyFile(keys_file(server.folder, CODE))) as notes:
        notes.put(OTHER, "key", new_key())
    key = server.make()
    server.installation = Installation(key_dir=str(server.key_dir))
    server.visit("ann")
    assert (server.locks(OTHER), server.working_key()) == ({}, key)


def test_a_moved_folder_keeps_its_key_and_deletes_it(server, home):
    key = server.make()
    server.folder.rename(home / "moved")
    moved = OneServer(home, "moved")
    assert moved.working_key() == key
    assert moved.keys.forget(VOTE) and not files_with(key, home)


@pytest.mark.parametrize("first", [0, 1], ids=["the original", "the copy"])
def test_a_folder_and_its_copy_never_delete_the_key_of_the_other(server, home, first):
    key = server.make()
    shutil.copytree(server.folder, home / "copy")
    later = server.make(OTHER)
    both = [server, OneServer(home, "copy")]
    assert [each.working_key() for each in both] == [key, key]
    assert len(files_with(later, home)) == 1
    assert both.pop(first).keys.forget(VOTE)
    assert both[0].working_key() == key


def test_a_running_server_notices_that_its_state_folder_is_gone(server):
    key, keys = server.make(), server.keys
    assert keys.state(VOTE) == "usable"
    server.lose_state_folder()
    assert keys.state(VOTE) == "locked"
    server.visit("ann")
    assert keys.file_with(VOTE).get(VOTE, "key") == key


def test_a_damaged_working_file_is_no_loss(server):
    server.make()
    (file,) = server.key_dir.rglob(key_folder.WORKING_FILE)
    file.write_bytes(b"damaged" * 1000)
    keys = server.keys
    assert (keys.admit("ann", lambda _: False), keys.state(VOTE)) == ([], "locked")
    assert str(file) in keys.problem


@pytest.mark.parametrize("place", ["votes/state", "a file/state", "link/state", "ram"])
def test_no_key_is_made_in_an_unsafe_place(server, home, monkeypatch, place):
    (home / "a file").touch()
    (home / "link").symlink_to(server.folder)
    monkeypatch.setattr(key_folder, "is_on_disk", lambda path: path.name != "ram")
    keys = ServerKeys(server.folder, CODE, Installation(alone=True, key_dir=str(home / place)))
    for action in (keys.check, lambda: keys.make(VOTE, is_named=False)):
        with pytest.raises(KeyFileError) as error:
            action()
        assert str(home / place) in str(error.value)
    assert keys.elections() == set()


@pytest.mark.long
def test_deleted_locks_are_in_no_file_once_a_backup_has_finished_reading(server):
    for number in range(20):
        server.appoint(f"Officer {number}", f"token {number}")
    with server.store() as store, closing(sqlite3.connect(store.file)) as backup:
        keys = ServerKeys(server.folder, CODE, server.installation, store=store)
        for election in (OTHER, VOTE, "mi/pool"):  # so that rows move between pages
            keys.make(election, is_named=False)
        locks, others = store.locks(VOTE), store.locks(OTHER)
        backup.execute("begin")
        backup.execute("select * from locks").fetchall()
        assert not keys.forget(VOTE) and VOTE in keys.elections()
        backup.rollback()
        assert keys.forget(VOTE) and VOTE not in keys.elections()
        assert not any(files_with(lock, server.folder) for lock in locks.values())
        assert store.locks(OTHER) == others


@pytest.mark.long
@pytest.mark.parametrize("step", one_server.STEPS)
def test_a_kill_at_any_moment_loses_no_key_and_leaves_none_behind(server, home, tmp_path, step):
    other = None if step == "make" else server.make(OTHER)
    key = None if step == "make" else server.make()
    locks = server.locks()
    if step == "unlock":
        server.lose_state_folder()
    if step == "copy":
        server.folder.rename(home / "original")
        assert OneServer(home, "original").working_key() == key
        shutil.copytree(home / "original", server.folder)
    (results := tmp_path / "results").mkdir()
    command = [sys.executable, "-m", one_server.__name__, step, home, results]
    subprocess.run(command, cwd=ROOT, check=True)

    killed = [*results.iterdir()]
    assert len(killed) > 3
    for files in killed:
        files.rename(home)
        if step == "delete":
            if VOTE in server.keys.elections():  # as the next poll does
                assert server.keys.forget(VOTE)
            assert not any(files_with(each, home) for each in (key, *locks.values()))
            assert server.working_key(OTHER) == other
        else:
            one_server.STEPS[step](server)
            kept = server.working_key()
            assert kept and key in (None, kept) and not files_with(kept, server.folder)
            (lock,) = server.locks().values()
            assert unlocked(lock, VOTE, "new" if step == "lock" else "ann") == kept
        if step == "copy":
            assert server.keys.forget(VOTE)
            assert OneServer(home, "original").working_key() == key
        shutil.rmtree(home)
