from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from otp.cli import main
from otp.client.nodes.run_dir import RUNS_DIR, exit_text
from tests.otp.programs import COUNTER, SUPERVISORS, Command, write
from tests.support.orphans import stop_site_node


@pytest.fixture
def caplog(caplog):
    """The idle node of an earlier test's site could otherwise stop at any time, and log that."""
    stop_site_node()
    return caplog


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder of this test's nodes alone, short enough for sockets.

    At its end, it contains only directories of nodes that exited by themselves, the logs of
    `otp run`, and the releases and failed jobs that a node remembers.
    """
    with tempfile.TemporaryDirectory(prefix="otp") as base:
        folder = Path(base, "runs")
        monkeypatch.setenv(RUNS_DIR, str(folder))
        monkeypatch.delenv("SUDO_USER", raising=False)
        yield folder
        paths = {*folder.glob("*")} - {*folder.glob("releases-*.json"), folder / "logs"}
        paths -= {*folder.glob("jobs-*.json")}
        left = [path.name for path in paths if not exit_text(str(path))]
        assert not left, f"left behind: {left}"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A folder with the tree of SUPERVISORS and the module that it names."""
    write(tmp_path, counter_py=COUNTER, supervisors_yaml=SUPERVISORS)
    return tmp_path


@pytest.fixture
def otp_main(
    home: Path, project: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Command]:
    """The `otp` command in this process, for what starts nothing: fifty times as fast.

    `capsys` leaves out the reports of a running node, which go to the file descriptor of stderr.
    """

    def execve(*arguments: object) -> None:
        raise AssertionError(f"it must not come to that: {arguments}")

    monkeypatch.setattr(os, "execve", execve)
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.chdir(project)
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [])

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        try:
            code = main.main(arguments)
        except SystemExit as error:
            assert isinstance(error.code, int)
            code = error.code
        return subprocess.CompletedProcess(arguments, code, *capsys.readouterr())

    yield run
    assert signal.pthread_sigmask(signal.SIG_BLOCK, []) == blocked  # later tests need them
    sys.modules.pop("counter", None)
