"""A backup is judged against the declared tree, and against the file that it replaces."""

import json
import os
import zipfile
from functools import partial
from pathlib import Path

import pytest

import otp
from otp.durable.backup import archive
from otp.durable.backup.earlier import contents_of, keep_earlier
from otp.testing import eventually
from tests.otp.durable.accounts import Account, bank
from tests.otp.durable.commands import on
from tests.otp.durable.nodes import WAIT_SECONDS
from tests.otp.programs import is_one_line


def child(id, folder):
    return otp.ChildSpec(id, Account, durable={"dir": folder / id, "shards": 1})


def back_up(node, file):
    done = on(node, "durable", "--backup", file, "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout), done.stderr


def write_backup(file, *children):
    with zipfile.ZipFile(file, "w") as packed:
        for name in children:
            packed.writestr(f"{name}.jsonl", "")


def back_up_the_rest(node, file):
    """Returns the answer of a backup that must fail, and leave the earlier file alone."""
    before = file.read_bytes() if file.exists() else None
    done = on(node, "durable", "--backup", file, "--json")
    answer = json.loads(done.stdout)

    assert done.returncode == 1
    assert (file.read_bytes() if file.exists() else None) == before
    assert answer["file"] == str(file.with_suffix(".incomplete.zip"))
    assert answer["file"] in done.stderr
    assert [*contents_of(answer["file"]).children] == ["accounts"]
    return answer


@pytest.mark.parametrize(
    "restart", ["temporary", pytest.param("permanent", marks=pytest.mark.long)]
)
def test_a_backup_without_a_declared_child_fails_and_saves_the_rest(otp_start, tmp_path, restart):
    extras = otp.Supervisor("extras", [child("reviews", tmp_path)], restart=restart)
    node = otp_start(bank(tmp_path / "accounts", Account, extras))
    file = tmp_path / "all.zip"
    whole, warnings = back_up(node, file)
    assert (whole["lacks_children"], whole["unchecked"], warnings) == ([], [], "")

    node.terminate_child("/", "extras")
    for name in (file, tmp_path / "new.zip"):
        assert "extras/reviews" in back_up_the_rest(node, name)["lacks_children"]


@pytest.mark.long
def test_a_backup_without_the_data_of_a_child_saves_the_rest_and_its_restore_warns(grow, tmp_path):
    options = {"dir": tmp_path / "orders", "shards": 1, "protect": True}
    node = grow(bank(tmp_path / "old", Account, otp.ChildSpec("orders", Account, durable=options)))
    answer = back_up_the_rest(node, tmp_path / "all.zip")
    assert answer["missing_data"] == ["orders"]
    assert "while data was missing" in on(node, "durable", "--restore", answer["file"]).stderr


def test_a_backup_fails_if_a_child_has_appeared_by_its_end(grow, tmp_path):
    node = grow(bank(tmp_path / "accounts", Account))
    answers = iter([["accounts"], ["accounts", "moved"]])
    call = partial(node.call, timeout=WAIT_SECONDS)

    saved = archive.back_up(call, ["accounts"], str(tmp_path / "all.zip"), lambda: next(answers))

    assert saved.lacks_children == ["moved"]
    assert saved.problems
    assert sorted(os.listdir(tmp_path)) == ["accounts", "all.incomplete.zip"]


@pytest.mark.long
def test_a_child_that_only_the_earlier_file_has_is_named_once(otp_start, tmp_path):
    """While a reload moves a child, that child is also neither declared nor running."""
    node = otp_start(bank(tmp_path / "accounts", Account))
    node.start_child("/", child("orders", tmp_path))
    file = tmp_path / "all.zip"
    back_up(node, file)
    node.terminate_child("/", "orders")
    node.delete_child("/", "orders")

    first, warnings = back_up(node, file)
    assert first["lacks_children"] == ["orders"]
    assert "orders" in warnings
    with zipfile.ZipFile(first["kept"]) as kept:
        assert "orders.jsonl" in kept.namelist()

    second, warnings = back_up(node, file)
    assert (second["lacks_children"], second["kept"], warnings) == ([], None, "")

    node.start_child("/", child("orders", tmp_path))
    assert back_up(node, tmp_path / "whole.zip")[1] == ""
    restored = on(node, "durable", "--restore", file)
    assert restored.returncode == 0
    assert "lacks orders" in restored.stderr


@pytest.mark.long
def test_the_only_durable_child_is_named_if_its_group_is_gone(otp_start, tmp_path):
    extras = otp.Supervisor("extras", [child("reviews", tmp_path)], restart="temporary")
    node = otp_start(otp.Supervisor("root", [extras]))
    node.terminate_child("/", "extras")
    is_one_line(on(node, "durable", "--backup", tmp_path / "all.zip"), 1, "extras/reviews")


@pytest.mark.long
def test_a_backup_that_cannot_check_for_missing_data_fails(otp_start, tmp_path):
    node = otp_start(bank(tmp_path / "accounts", Account))
    file = tmp_path / "all.zip"
    back_up(node, file)

    def front():
        return node.whereis("accounts/front")

    node.freeze("accounts/records")
    try:
        before = front()
        node.kill("accounts/front")
        eventually(lambda: front() not in (None, before), within=WAIT_SECONDS)
        answer = back_up_the_rest(node, file)
    finally:
        node.thaw("accounts/records")

    assert answer["unchecked"] == ["accounts"]


@pytest.mark.long
def test_an_empty_folder_keeps_the_earlier_file_although_the_node_cannot_warn(otp_start, tmp_path):
    file = tmp_path / "all.zip"
    with otp_start(bank(tmp_path / "volume", Account)) as node:
        back_up(node, file)
    with otp_start(bank(tmp_path / "volume", Account)) as node:
        assert back_up(node, file)[1] == ""
    good = file.read_bytes()

    node = otp_start(bank(tmp_path / "not mounted", Account))
    first, warnings = back_up(node, file)

    assert (first["other_data"], first["lacks_data"]) == (["accounts"], False)
    assert "another data folder" in warnings
    assert Path(first["kept"]).read_bytes() == good
    assert back_up(node, file)[1] == ""


@pytest.mark.parametrize(
    ("now", "is_kept"),
    [(["a", "g/b"], False), (["a", "g/b", "c"], False), (["a"], True), (["a", "b"], True)],
)
def test_a_file_is_kept_if_it_has_another_child(tmp_path, now, is_kept):
    write_backup(tmp_path / "all.zip", "a", "g/b")
    assert bool(keep_earlier(str(tmp_path / "all.zip"), now)) == is_kept


def test_a_damaged_backup_is_kept_but_an_empty_file_is_not(tmp_path):
    file = tmp_path / "all.zip"
    file.touch()
    assert keep_earlier(str(file), ["a"]) is None

    write_backup(file, "a")
    os.truncate(file, file.stat().st_size - 10)
    assert Path(keep_earlier(str(file), ["a"])).read_bytes() == file.read_bytes()


@pytest.mark.skipif(os.geteuid() == 0, reason="root can read every file")
def test_a_file_that_cannot_be_read_is_kept(tmp_path):
    file = tmp_path / "all.zip"
    write_backup(file, "a")
    file.chmod(0)
    inode = file.stat().st_ino
    assert os.stat(keep_earlier(str(file), ["a"])).st_ino == inode
