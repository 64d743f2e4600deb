"""The code of earlier versions, from the history of git."""

import subprocess
from pathlib import Path

import pytest

from tests.compat.releases import releases

ROOT = Path(__file__).resolve().parents[2]
PREVIOUS_RELEASE = releases()[-1]
"""The only release whose running nodes and commands must work with today's."""


def has_commit(commit: str) -> bool:
    command = ["git", "cat-file", "-e", f"{commit}^{{commit}}"]
    try:
        return subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode == 0
    except FileNotFoundError:
        return False


def git(commit: str, *words: str) -> bytes:
    """Returns the output of a git command that needs `commit`. Skips the test if it is missing."""
    if not has_commit(commit):
        pytest.skip(f"needs git, and the commit {commit[:8]} in the history of this folder")
    return subprocess.run(["git", *words], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout


def code_of(commit: str, parent: Path) -> Path:
    """Returns a new folder with both packages. Skips the test in a shallow clone."""
    archive = git(commit, "archive", commit, "otp", "ballot", "supervisors.yaml")
    folder = parent / "earlier"
    folder.mkdir()
    subprocess.run(["tar", "-xC", folder], input=archive, check=True)
    return folder
