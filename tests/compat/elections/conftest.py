"""Each test gets its own copy of its `archive`."""

from __future__ import annotations

import json
import subprocess

import pytest


@pytest.fixture
def data(archive, tmp_path_factory, monkeypatch):
    """The unpacked archive. Its parent is free for other files."""
    # A short path: with a long one, all copies of a cluster would share their sockets in /tmp.
    work = tmp_path_factory.mktemp("old")
    subprocess.run(["tar", "--no-same-owner", "-xJf", archive, "-C", work], check=True)
    (work / "otp").mkdir(mode=0o700)
    monkeypatch.setenv("OTP_RUNS_DIR", str(work / "otp"))
    monkeypatch.setenv("XDG_STATE_HOME", str(work / "home"))
    return work / "data"


@pytest.fixture
def expected(data):
    """What the archive's release has said about its data."""
    return json.loads((data / "expected.json").read_text())
