"""`otp run` as the first process of a container."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, environ, is_one_line, otp_command, run_otp, write

pytestmark = pytest.mark.long
UNSHARE = "unshare -c -p -f --mount-proc --kill-child"


@contextmanager
def container(folder: Path, child: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs until the child has created the file `up`, and sends SIGTERM after the block."""
    if subprocess.call(["sh", "-c", f"{UNSHARE} true"]):
        pytest.skip("user namespaces are not available")
    write(folder, t_yaml=f"id: root\nnode: {{run_dir: run}}\nchildren: [{child}]")
    command = [*UNSHARE.split(), *otp_command("run", "t.yaml")]
    with subprocess.Popen(
        command, cwd=folder, env=environ(OTP_RUNS_DIR=str(folder / "runs"))
    ) as outer:
        try:
            eventually((folder / "up").exists, within=SECONDS_MAX)
            yield outer
            psutil.Process(outer.pid).children()[0].terminate()
            outer.wait(SECONDS_MAX)
        finally:
            outer.kill()


def test_early_sigterm(tmp_path: Path) -> None:
    write(tmp_path, slow_py="import os, time\nos.mkdir('up')\nwhile True: time.sleep(0.1)")
    with container(tmp_path, "{id: a, start: 'slow:A'}") as outer:
        pass
    assert outer.returncode == 143


def test_exec_outside(tmp_path: Path) -> None:
    with container(tmp_path, "{id: a, command: [sh, -c, ': >up; exec sleep 1000']}"):
        done = run_otp("exec", "--run-dir", "run", "a", "--", "true", cwd=tmp_path)
    is_one_line(done, 1, "another container")
