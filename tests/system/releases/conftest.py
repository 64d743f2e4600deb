from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.releases.projects import Project


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    with tempfile.TemporaryDirectory() as runs:  # short enough for the paths of sockets
        project = Project(tmp_path, runs)
        yield project
        project.stop()
