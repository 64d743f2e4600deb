"""A backup is judged against the declared tree, and against the file that it replaces."""

import json
import os
import zipfile
from pathlib import Path

import pytest

import otp
from otp.durable.backup.earlier import keep_earlier, standing_warnings
from otp.durable.missing.messages import DataStatus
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
    with zipfile.ZipFile(file, "w") as archive:
        for name in children:
            archive.writestr(f"{name}.jsonl", "")


def test_a_backup_names_a_child_whose_group_is_gone_and_keeps_the_earlier_file(otp_start, tmp_path):
    extras = otp.Supervisor("extras", [child("reviews", tmp_path)], restart="temporary")
    node = otp_start(bank(tmp_path / "accounts", Account, extras))
    file = tmp_path / "all.zip"
    whole, warnings = back_up(node, file)
    assert (whole["lacks_children"], whole["unchecked"], warnings) == ([], [], "")
    good = file.read_bytes()

    node.terminate_child("/", "extras")
    first, warnings = back_up(node, file)
    assert Path(first["kept"]).read_bytes() == good
    assert first["kept"] in warnings

    for name in (file, tmp_path / "new.zip"):
        later, warnings = back_up(node, name)
        assert (later["lacks_children"], later["kept"]) == (["extras/reviews"], None)
        assert "extras/reviews" in warnings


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
def test_a_backup_that_cannot_check_for_missing_data_says_so(otp_start, tmp_path):
    node = otp_start(bank(tmp_path / "accounts", Account))
    file = tmp_path / "all.zip"
    back_up(node, file)
    good = file.read_bytes()

    def front():
        return node.whereis("accounts/front")

    node.freeze("accounts/records")
    try:
        before = front()
        node.kill("accounts/front")
        eventually(lambda: front() not in (None, before), within=WAIT_SECONDS)
        first, warnings = back_up(node, file)
        second, _ = back_up(node, file)
    finally:
        node.thaw("accounts/records")

    assert (first["unchecked"], first["lacks_data"]) == (["accounts"], False)
    assert "could not check" in warnings
    assert Path(first["kept"]).read_bytes() == good
    assert (second["unchecked"], second["kept"]) == (["accounts"], None)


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


def test_missing_data_comes_first_since_a_restore_reads_only_the_beginning():
    statuses = {
        "new/front": DataStatus(),
        "good/front": DataStatus(id="a"),
        "lost/front": DataStatus("other", "b", earlier=7),
    }
    comment = standing_warnings(lambda to, _: statuses[to], ["new", "good", "lost"])
    assert comment == b"missing_data 7 lost\nunchecked new\n"


@pytest.mark.parametrize(
    ("now", "is_kept"),
    [(["a", "g/b"], False), (["a", "g/b", "c"], False), (["a"], True), (["a", "b"], True)],
)
def test_a_file_is_kept_if_it_has_another_child(tmp_path, now, is_kept):
    write_backup(tmp_path / "all.zip", "a", "g/b")
    assert bool(keep_earlier(str(tmp_path / "all.zip"), b"", now)) == is_kept


def test_a_damaged_backup_is_kept_but_an_empty_file_is_not(tmp_path):
    file = tmp_path / "all.zip"
    file.touch()
    assert keep_earlier(str(file), b"", ["a"]) is None

    write_backup(file, "a")
    os.truncate(file, file.stat().st_size - 10)
    assert Path(keep_earlier(str(file), b"", ["a"])).read_bytes() == file.read_bytes()


@pytest.mark.skipif(os.geteuid() == 0, reason="root can read every file")
def test_a_file_that_cannot_be_read_is_kept(tmp_path):
    file = tmp_path / "all.zip"
    write_backup(file, "a")
    file.chmod(0)
    inode = file.stat().st_ino
    assert os.stat(keep_earlier(str(file), b"", ["a"])).st_ino == inode
