"""The function that writes and renames files, and the rule that everybody uses it."""

from __future__ import annotations

import errno
import os
import re

import pytest

from otp.core.node_files import run_marker
from otp.core.system.files import make_folder, replacing, write_file, write_output
from tests.repository.test_tidy import ROOT, modules

BY_HAND = re.compile(
    r"(?=[os.])(?:"  # only for speed: the first characters of all alternatives
    r"\bos\.(replace|renames?|link)\(|\bshutil\.(move|copy|copy2|copyfile|copytree)\("
    r"|\.(rename|write_text|write_bytes|hardlink_to)\(|\.replace\([^,=*()\n]+\)"
    r"""|\bopen\(.*"[wx]b?\+?"[,)])"""
)
EXCEPTIONS = {
    "ballot/actors/journal_file.py": (
        1,
        "moves a damaged file aside, which the next start can repeat",
    ),
    "ballot/files/export/archive.py": (1, "temporary"),
    "ballot/cluster/embedded.py": (3, "each start writes them again"),
    "ballot/cluster/saved_copies.py": (3, "whole folders, which it syncs"),
    "ballot/i18n/catalog.py": (1, "a cache with a checksum"),
    "ballot/office/paper_ballots.py": (1, "temporary"),
    "ballot/server/backup.py": (4, "a lock, and a whole folder that it syncs"),
    "ballot/server/backup_target.py": (1, "the restore syncs the whole folder"),
    "ballot/web/base/site_node.py": (1, "a folder for sockets"),
    "ballot/web/office/chosen_file.py": (1, "temporary"),
    "ballot/web/office/new_list.py": (1, "temporary"),
    "otp/cli/upgrade_rehearsal.py": (3, "scratch files of a private node, in a temporary folder"),
    "otp/copies/records.py": (1, "SQLite writes and syncs the file"),
    "otp/copies/scrubber.py": (1, "without this marker, it only scrubs again"),
    "otp/copies/sleeping_files.py": (1, "an empty mark is the same as none"),
    "otp/copies/store.py": (1, "LMDB writes the file, and the store syncs it"),
    "otp/copies/store_files.py": (1, "moves a damaged copy aside, which the next start can repeat"),
    "otp/copies/store_readers.py": (1, "temporary"),
    "otp/core/system/linux.py": (1, "/proc"),
    "otp/durable/backup/archive.py": (1, "a member of a zip file"),
    "otp/durable/backup/earlier.py": (2, "a second name, which it syncs"),
    "otp/durable/checks/gate.py": (1, "temporary"),
    "otp/releases/current_link.py": (1, "a symbolic link, which it syncs"),
    "otp/supervisor/sockets.py": (1, "a socket"),
    "otp/tasks/log_socket.py": (1, "a file in memory"),
    "otp/telemetry/log_daemons.py": (1, "logs"),
    "otp/telemetry/log_files.py": (2, "logs"),
    "otp/zygote/isolation.py": (1, "/proc"),
}
"""How many such calls each file may have, and why they need no `replacing`."""


def test_no_new_code_writes_or_renames_files_by_hand() -> None:
    """Use `otp.core.system.files`. A file that is written by hand can be empty after a reboot."""
    found = {}
    for file in modules("otp", "ballot"):
        if count := len(BY_HAND.findall(file.read_text(encoding="utf-8"))):
            found[str(file.relative_to(ROOT))] = count
    del found["otp/core/system/files.py"]
    assert found == {name: count for name, (count, _) in EXCEPTIONS.items()}


def fail(monkeypatch, function: str, number: int) -> None:
    def failing(*_, **__):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, function, failing)


@pytest.mark.parametrize("function", ["fsync", "replace"])
def test_a_failure_leaves_only_the_old_file(tmp_path, monkeypatch, function) -> None:
    write_file(tmp_path / "a", "old")
    fail(monkeypatch, function, errno.ENOSPC)
    with pytest.raises(OSError):
        write_file(tmp_path / "a", "new")
    assert [file.read_text() for file in tmp_path.iterdir()] == ["old"]


@pytest.mark.parametrize("is_limited", [False, True])
def test_the_first_of_two_writers_wins(tmp_path, monkeypatch, is_limited) -> None:
    if is_limited:  # a file system without hard links and syncs
        fail(monkeypatch, "link", errno.EPERM)
        fail(monkeypatch, "fsync", errno.EINVAL)
    with pytest.raises(FileExistsError), replacing(tmp_path / "a", exclusive=True, replace=False):
        write_file(tmp_path / "a", "first", replace=False)
    assert [file.read_text() for file in tmp_path.iterdir()] == ["first"]
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o600


def test_an_existing_folder_needs_no_writable_parent(tmp_path, monkeypatch) -> None:
    fail(monkeypatch, "fsync", errno.EROFS)
    make_folder(tmp_path)
    with pytest.raises(OSError):
        make_folder(tmp_path / "new")


def test_output_goes_through_links_and_to_pipes(tmp_path) -> None:
    (tmp_path / "link").symlink_to("real")
    write_output(tmp_path / "link", "a\r\n")
    assert (tmp_path / "real").read_bytes() == b"a\r\n"
    read, write = os.pipe()
    with open(read, "rb", buffering=0) as pipe, open(write, "wb"):
        write_output(f"/dev/fd/{write}", "b")
        assert pipe.read(1) == b"b"


@pytest.mark.parametrize(("content", "counts"), [(b"", True), (bytes(90), True), (b"mine", False)])
def test_a_marker_that_a_power_cut_has_emptied_still_counts(tmp_path, content, counts) -> None:
    (tmp_path / run_marker.MARKER).write_bytes(content)
    assert (run_marker.read(str(tmp_path)) is not None) == counts
