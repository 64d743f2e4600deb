"""Runs `otp` among the files of an archive. `OTP_RUNS_DIR` must name a private folder."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from tests.otp.programs import run_otp


def otp(data: Path, *words: object) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = run_otp(*map(str, words), cwd=data / "files")
    assert done.returncode == 0, done
    return done.stdout


@contextlib.contextmanager
def node(data: Path, tree: Path | str) -> Iterator[None]:
    """Runs a tree in the background."""
    try:
        otp(data, "run", "-d", "--wait", tree)
        yield
    finally:
        run_otp("stop", cwd=data / "files")
