"""`ballot serve` saves where its working keys are, and finds a new place after a move."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from ballot.cli.serve import _gather_keys, _key_notes
from ballot.cluster.topology import parse_node
from ballot.server.folder import open_folder
from ballot.server.options import ServerOptions
from ballot.server.service import server_unit
from ballot.web.secret.server_keys import ServerKeys
from tests.ballot.web.secret.one_server import files_with

VOTE = "club/roof"


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Sets up the folder `votes` with this state folder. Returns the file of its node."""

    def start(state: str, folder: str = "votes"):
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / state))
        options = ServerOptions(url="https://vote.club.example", name="Club")
        file, lock = open_folder(tmp_path / folder, options)
        os.close(lock)
        return file

    return start


def keys(file) -> ServerKeys:
    return ServerKeys(Path(file.disk_dir), parse_node(file.name).data_centre, file.installation)


def test_a_service_with_another_environment_uses_the_saved_place(start, tmp_path):
    first = start("of ${the} terminal")
    file = start("of the service")
    assert file.key_dir == first.key_dir == str(tmp_path / "of ${the} terminal/ballot/keys")
    assert file.key_dir in server_unit(tmp_path / "votes", file, system=False).used_paths


@pytest.mark.parametrize("old", ["gone", "still there"])
def test_a_state_folder_that_was_moved_too_is_found(start, tmp_path, old):
    keys(start("ann")).make(VOTE, is_named=False)
    (tmp_path / "ann").rename(tmp_path / "bob")
    if old == "still there":
        (tmp_path / "ann/ballot/keys").mkdir(parents=True)
    assert keys(start("bob")).state(VOTE) == "usable"


@pytest.mark.parametrize("old", ["gone", "not writable"])
def test_the_state_folder_of_another_computer_is_replaced(start, tmp_path, old):
    before = start("ann")
    shutil.rmtree(tmp_path / "ann")
    if old == "not writable":
        (tmp_path / "ann/ballot").mkdir(parents=True)
        (tmp_path / "ann/ballot/keys").touch()
    file = start("bob")
    assert file.key_dir == str(tmp_path / "bob/ballot/keys")
    (note,) = _key_notes(tmp_path / "votes", before, file)
    assert before.key_dir in note and file.key_dir in note


def test_a_server_whose_state_folder_is_inside_it_starts_with_a_warning(start, tmp_path):
    file = start("votes/state")
    (note,) = _key_notes(tmp_path / "votes", None, file)
    assert file.key_dir in note and "key_dir" in note
    assert start("outside").key_dir == str(tmp_path / "outside/ballot/keys")


def set_key_dir(folder: Path, place: Path) -> None:
    fields = yaml.safe_load((folder / "node.yaml").read_text())
    (folder / "node.yaml").write_text(yaml.safe_dump({**fields, "key_dir": str(place)}))


def make_key(file) -> bytes:
    """Makes a key as the site does, with a note in the server's folder."""
    own = keys(file)
    own._notes.put(VOTE, "definition", b"hash")
    return own.make(VOTE, is_named=False)


def test_a_chosen_place_survives_a_start_without_its_volume(start, tmp_path):
    start("home")
    set_key_dir(tmp_path / "votes", place := tmp_path / "volume/ballot/keys")
    make_key(start("home"))
    (tmp_path / "volume").rename(tmp_path / "unmounted")
    (tmp_path / "volume").touch()  # not even root can write below it
    file = start("home")
    (note,) = _key_notes(tmp_path / "votes", file, file)
    assert file.key_dir == str(place) and f"{place} cannot be written" in note
    (tmp_path / "volume").unlink()
    (tmp_path / "unmounted").rename(tmp_path / "volume")
    assert keys(start("home")).state(VOTE) == "usable"


@pytest.mark.parametrize("vote", ["none", "ended", "open"])
def test_a_changed_place_stays_and_gets_the_keys(start, tmp_path, vote):
    file = start("home")
    key = None if vote == "none" else make_key(file)
    if vote == "ended":
        assert keys(file).forget(VOTE)
    set_key_dir(tmp_path / "votes", place := tmp_path / "new/parent/keys")
    file = start("home")
    assert (file.key_dir, _gather_keys(tmp_path / "votes", file)) == (str(place), [])
    assert keys(file).state(VOTE) == ("usable" if vote == "open" else "missing")
    assert key is None or not files_with(key, tmp_path / "home")


def test_keys_stay_where_they_are_while_the_changed_place_is_unusable(start, tmp_path):
    key = make_key(start("home"))
    set_key_dir(tmp_path / "votes", tmp_path / "votes/keys")
    (note,) = _gather_keys(tmp_path / "votes", start("home"))
    assert f"still in {tmp_path}/home" in note and files_with(key, tmp_path / "home")


def test_a_copy_with_its_own_place_leaves_the_keys_of_the_original(start, tmp_path):
    original = start("home")
    make_key(original)
    shutil.copytree(tmp_path / "votes", tmp_path / "copy")
    set_key_dir(tmp_path / "copy", tmp_path / "test")
    _gather_keys(tmp_path / "copy", copy := start("home", "copy"))
    assert keys(copy).state(VOTE) == keys(original).state(VOTE) == "usable"


def test_an_empty_file_of_keys_does_not_change_the_place(start, tmp_path):
    first = start("ann")
    keys(first).check()
    (tmp_path / "ann/ballot").rename(tmp_path / "moved")
    (tmp_path / "ann/ballot").mkdir()
    (tmp_path / "bob").mkdir()
    (tmp_path / "moved").rename(tmp_path / "bob/ballot")
    assert start("bob").key_dir == first.key_dir


def test_the_key_that_a_move_by_copying_leaves_is_named_with_its_command(start, tmp_path):
    key = make_key(start("my home"))
    shutil.copytree(tmp_path / "votes", moved := tmp_path / "moved")
    file = start("my home", "moved")
    (note,) = _gather_keys(moved, file)
    assert VOTE in note and str(tmp_path / "votes") in note
    assert keys(file).forget(VOTE)
    assert _gather_keys(moved, file) == []  # the original may be the real server

    (tmp_path / "votes").rename(tmp_path / "renamed")
    assert _gather_keys(moved, file) == [note] and files_with(key, tmp_path)
    subprocess.run(note.splitlines()[-1], shell=True, check=True)
    assert _gather_keys(moved, file) == [] and not files_with(key, tmp_path)
