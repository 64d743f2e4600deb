"""Programs that cannot run."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from otp.core.system.executables import find, problem_with, why_failed


@pytest.mark.parametrize(
    ("content", "mode", "error", "problem"),
    [
        (b"#!/bin/sh\necho\n", 0o755, 0, ""),
        (b"#!/bin/sh\r\necho\r\n", 0o755, errno.ENOENT, "Windows line endings"),
        (b"#!/usr/bin/env python3\r\n", 0o755, 0, "run `sed -i 's/\\r$//' {file}`"),
        (b"#!/opt/gone -u\n", 0o755, 0, "names /opt/gone, which does not exist"),
        (b"#!/bin/sh\n", 0o644, errno.EACCES, "run `chmod +x {file}`"),
        (b"echo\n", 0o755, errno.ENOEXEC, "must name its interpreter"),
        (b"echo\n", 0o755, 0, ""),
        (b"\x7fELF", 0o755, 0, ""),
        (b"\x7fELF", 0o755, errno.ENOENT, "the C library of a different system"),
        (b"\x7fELF", 0o755, errno.ENOEXEC, "another type of CPU"),
    ],
)
def test_the_cause_is_named(
    tmp_path: Path, content: bytes, mode: int, error: int, problem: str
) -> None:
    file = tmp_path / "run"
    file.write_bytes(content)
    file.chmod(mode)
    for name, search, folder in (
        (str(file), "", ""),
        ("./run", "/bin", str(tmp_path)),
        ("run", f"/bin:{tmp_path}", ""),
    ):
        found = problem_with(name, search, folder, error=error)
        where = find(name, search, folder)
        assert problem.format(file=where) in found and bool(problem) == bool(found)


def test_arguments_are_items_of_their_own() -> None:
    assert "a separate item: [sh, -c]" in problem_with("sh -c", "/bin")
    assert problem_with("gone -c", "/bin") == problem_with("gone", "/bin") == ""
    assert problem_with("/etc", "/bin") == "it is a folder"


def test_a_program_that_may_run_is_preferred(tmp_path: Path) -> None:
    (tmp_path / "sh").touch()
    assert find("sh", f"{tmp_path}:/bin") == "/bin/sh"


def test_a_closed_folder_on_the_path_does_not_hide_that_a_program_is_missing(tmp_path):
    closed = tmp_path / "closed"
    (closed / "bin").mkdir(parents=True)
    closed.chmod(0)
    denied = PermissionError(errno.EACCES, "Permission denied")
    number, cause = why_failed(denied, "no-such-program", f"{closed}/bin:{tmp_path}")
    # With a full path, the file may well be there.
    by_path = why_failed(denied, f"{closed}/bin/program", str(tmp_path))
    closed.chmod(0o700)

    assert (number, cause.partition(";")[0]) == (errno.ENOENT, os.strerror(errno.ENOENT))
    assert (f"{closed}/bin" in cause) == (os.getuid() != 0)  # no folder is closed to root
    assert by_path == (errno.EACCES, "Permission denied")
