"""A node removes the log files that it wrote, and no others."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from otp.core.node_files import log_names
from otp.core.node_files.log_names import file_name, files_of_nodes, remove_logs
from otp.telemetry import log_files
from otp.telemetry.log_files import LogFiles
from otp.telemetry.log_format import as_json, json_prefix


def write(folder: Path, path: str, *, max_bytes: int = 10**6) -> None:
    line = as_json(json_prefix(1.0, "local", path, "stdout"), b"hello\n")
    files = LogFiles(str(folder), max_bytes=max_bytes, files=2)
    files.append(path, line, now=0)
    files.close(path)


@pytest.fixture
def foreign(tmp_path: Path) -> dict[str, bytes]:
    """Files of other programs in the folder of the logs."""
    files = {
        "access.log": b"GET /\n",
        "json.log": b'{"path": "other"}\n',
        "empty.log": b"",
        "a.log.20240101": b"rotated by another program",
    }
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    os.mkfifo(tmp_path / "fifo.log")
    (tmp_path / "link.log").symlink_to(tmp_path / "access.log")
    return files


def left(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in folder.iterdir() if file.is_file()}


def test_only_files_of_nodes_are_removed(tmp_path: Path, foreign: dict[str, bytes]) -> None:
    for _ in range(3):
        write(tmp_path, "a", max_bytes=10)
    write(tmp_path, "pool/w1")
    assert set(files_of_nodes(str(tmp_path))) == {"a.log", "pool@w1.log"}
    remove_logs(str(tmp_path))
    assert left(tmp_path) == {**foreign, "link.log": b"GET /\n"}


def test_too_many_paths_remove_no_files_of_others(
    tmp_path: Path, foreign: dict[str, bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_files, "PATHS_MAX", 1)
    write(tmp_path, "one")
    write(tmp_path, "two")
    assert left(tmp_path).keys() == {*foreign, "link.log", "two.log"}


def test_an_empty_folder_is_removed(tmp_path: Path) -> None:
    folder = tmp_path / "logs"
    folder.mkdir()
    write(folder, "a")
    remove_logs(str(folder))
    remove_logs(str(folder))
    assert not folder.exists()


@pytest.mark.parametrize("kind", ["symbolic link", "hard link", "fifo"])
def test_a_log_is_not_written_to_what_another_user_may_have_put_there(
    tmp_path: Path, kind: str
) -> None:
    secret, place = tmp_path / "secret", tmp_path / "a.log"
    secret.write_text("secret")
    if kind == "fifo":
        os.mkfifo(place)
    elif kind == "hard link":
        place.hardlink_to(secret)
    else:
        place.symlink_to(secret)
    with pytest.raises(OSError):
        write(tmp_path, "a")
    assert secret.read_text() == "secret"


def test_names_without_control_characters() -> None:
    names = {file_name(path) for path in ("a\0b", "a\nb", "a\x1bb", "a_b")}
    assert len(names) == 4
    assert all(name.isprintable() for name in names)
    assert len(file_name("x" * 1000)) <= log_names.NAME_BYTES_MAX + len(log_names.SUFFIX)
