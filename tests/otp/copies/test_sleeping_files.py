"""The files of sleeping copies outlive their deletion."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from otp.copies.copy_requests import COPY_FILE
from otp.copies.sleeping_files import CHECKS_MAX, HeldFiles, read_mark, remove_mark, write_mark

HASH, OTHER = b"h" * 32, b"o" * 32
FILES = 3 * CHECKS_MAX


@pytest.fixture
def files() -> Iterator[HeldFiles]:
    files = HeldFiles(FILES)
    yield files
    files.release_all()


def sleeper(root: Path, name: str = "a") -> str:
    folder = root / "node" / name
    folder.mkdir(parents=True)
    (folder / COPY_FILE).write_text(f"log of {name}")
    write_mark(str(folder), HASH)
    return str(folder)


def test_only_a_marked_copy_with_the_right_end_is_held(files: HeldFiles, tmp_path: Path) -> None:
    behind, running, empty, missing = (sleeper(tmp_path, name) for name in "abcd")
    remove_mark(running)
    Path(empty, COPY_FILE).write_text("")
    Path(missing, COPY_FILE).unlink()
    assert not files.hold(behind, OTHER)
    assert not any(files.hold(folder, HASH) for folder in (running, empty, missing))
    assert files.hold(behind, HASH)


def test_deleted_copies_return_again_and_again(files: HeldFiles, tmp_path: Path) -> None:
    folders = [sleeper(tmp_path, str(number)) for number in range(FILES)]
    assert all(files.hold(folder, HASH) for folder in folders)
    assert files.poll() == ([], [])
    shutil.rmtree(tmp_path / "node")
    assert len(files.poll()[0]) == CHECKS_MAX
    assert len(files.poll()[0]) == FILES - CHECKS_MAX  # one deletion makes it hurry
    shutil.rmtree(tmp_path / "node")
    files.release_all()
    for number, folder in enumerate(folders):
        assert (Path(folder, COPY_FILE).read_text(), read_mark(folder)) == (
            f"log of {number}",
            HASH,
        )


def test_another_copy_is_never_overwritten(files: HeldFiles, tmp_path: Path) -> None:
    folder = sleeper(tmp_path)
    files.hold(folder, HASH)
    Path(folder, COPY_FILE).unlink()
    Path(folder, COPY_FILE).write_text("new")
    assert files.poll() == ([], [folder])
    assert folder not in files and Path(folder, COPY_FILE).read_text() == "new"


def test_a_copy_that_cannot_be_written_stays_held(files: HeldFiles, tmp_path: Path) -> None:
    folder = sleeper(tmp_path)
    files.hold(folder, HASH)
    shutil.rmtree(folder)
    Path(folder).touch()
    assert files.poll() == ([], [])
    os.unlink(folder)
    assert files.poll() == ([folder], [])


def test_beyond_the_limit_a_deletion_is_only_noticed(tmp_path: Path) -> None:
    files, first, second = HeldFiles(1), sleeper(tmp_path, "a"), sleeper(tmp_path, "b")
    assert files.hold(first, HASH) and files.is_full and files.hold(second, HASH)
    Path(first, COPY_FILE).unlink()
    Path(second, COPY_FILE).unlink()
    assert files.poll() == ([first], [second])
    files.release(first)
    assert not files.is_full
