"""An earlier version of the packages from the history of git, as a floor."""

from __future__ import annotations

import compileall
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]


@contextmanager
def packages(commit: str, *more: str) -> Iterator[dict[str, Path]]:
    """Yields the folders for PYTHONPATH, compiled: "today", and "earlier" if git has the commit.

    They have `otp`, and `more` packages or files.
    """
    names = ("otp", *more)
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        found = {"today": ROOT}
        with suppress(OSError, subprocess.CalledProcessError):
            archive = subprocess.check_output(["git", "archive", commit, *names], cwd=ROOT)
            subprocess.run(["tar", "-xC", folder], input=archive, check=True)
            found["earlier"] = Path(folder)
        for package in found.values():
            for name in names:
                compileall.compile_dir(package / name, quiet=2)
        yield found
