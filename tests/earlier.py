"""The code of earlier versions, from the history of git."""

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent


def code_of(commit: str, parent: Path) -> Path:
    """Returns a new folder with both packages. Skips the test in a shallow clone."""
    command = ["git", "archive", commit, "otp", "ballot", "supervisors.yaml"]
    try:
        archive = subprocess.run(command, cwd=ROOT, check=True, capture_output=True).stdout
    except (FileNotFoundError, subprocess.CalledProcessError):
        pytest.skip(f"needs git, and the commit {commit[:8]} in the history of this folder")
    folder = parent / "earlier"
    folder.mkdir()
    subprocess.run(["tar", "-xC", folder], input=archive, check=True)
    return folder
