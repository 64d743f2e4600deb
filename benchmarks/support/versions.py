"""An earlier version of `otp` from the history of git, as a floor."""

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
def packages(commit: str) -> Iterator[dict[str, Path]]:
    """Yields the folders for PYTHONPATH, compiled: "today", and "earlier" if git has the commit."""
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        found = {"today": ROOT}
        with suppress(OSError, subprocess.CalledProcessError):
            archive = subprocess.check_output(["git", "archive", commit, "otp"], cwd=ROOT)
            subprocess.run(["tar", "-xC", folder], input=archive, check=True)
            found["earlier"] = Path(folder)
        for package in found.values():
            compileall.compile_dir(package / "otp", quiet=2)
        yield found
