"""The commands of the README, and the deploy of "Getting started", typed as they are shown.

`test_docs.py` runs their Python.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import urlopen

import pytest

from benchmarks.manual.pages import recovery_times
from tests.docs.pages import BLOCKS, ROOT, TEXTS
from tests.docs.test_tutorial import check_kill, restarts_in_picture
from tests.support.ports import ports_in_a_row

README = TEXTS["README.md"]
START = "docs/otp/getting-started.md"
SECONDS_MAX = 60


def code(language, page="README.md"):
    return [b.code for b in BLOCKS if b.page == page and b.language == language]


def test_its_figures_are_those_of_the_benchmarks():
    measured = {round(ms) for row in recovery_times().values() for ms in row.values()}
    quoted = {int(ms.replace(",", "")) for ms in re.findall(r"(\d[\d,]*) ms\b", README)}
    assert quoted
    assert quoted <= measured


@pytest.fixture
def project(tmp_path):
    """The files of the examples, on a free port. Yields its address and a shell."""
    address = f"127.0.0.1:{ports_in_a_row(1)}"
    (tmp_path / "app.py").write_text(code("python")[0])
    (tmp_path / "cart.py").write_text(code("python", START)[-1])
    (tmp_path / "shop.yaml").write_text(code("yaml")[0].replace("127.0.0.1:8000", address))
    with tempfile.TemporaryDirectory(prefix="otp") as runs:
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        environ = {"PATH": path, "OTP_RUNS_DIR": runs, "HOME": str(tmp_path), "no_proxy": "*"}

        def shell(line):
            return subprocess.run(
                ["bash", "-c", line.replace("127.0.0.1:8000", address)],
                cwd=tmp_path,
                env=os.environ | environ | {"PYTHONPATH": str(ROOT)},
                capture_output=True,
                text=True,
                timeout=SECONDS_MAX,
                check=False,
            )

        try:
            yield address, shell
        finally:
            shell("otp stop")


def requests_until(done, address):
    """Returns the answers to one request after another. A failed one raises."""
    answers = []
    while not answers or not done.is_set():
        with urlopen(f"http://{address}/", timeout=SECONDS_MAX) as answer:
            answers.append(answer.read())
    return answers


@pytest.mark.long
@pytest.mark.parametrize(
    "session", [*code("console"), code("console", START)[-1]], ids=["web app", "actor"]
)
def test_the_sessions_work_as_shown(project, session):
    address, shell = project
    for step in session.split("$ ")[1:]:
        line, _, shown = step.partition("\n")
        finished = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            is_deploy = "otp restart" in line
            visitor = pool.submit(requests_until, finished, address) if is_deploy else None
            try:
                done = shell(line)
            finally:
                finished.set()
        assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
        assert done.stdout == shown or not shown, line
        assert visitor is None or set(visitor.result()) <= {b"Hello\n", b"Hello again\n"}


@pytest.mark.long
def test_a_crash_restarts_what_the_picture_shows(project):
    _, shell = project
    assert shell("otp run -d shop.yaml").returncode == 0
    shown = {f"shop/jobs/{name}" for name in restarts_in_picture("tree.svg")}
    check_kill(shell, "jobs/queue", shown)
    check_kill(shell, "jobs/worker/0", {"shop/jobs/worker/0"})
