"""The node outlives a late message of its logger, and a run directory that turns read-only."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import otp
from tests.system.help import PATIENCE_SECONDS, freeze, row

pytestmark = pytest.mark.long

BYSTANDER = {"id": "db", "command": ["sleep", "300"]}
AS_ROOT_WITH_OWN_MOUNTS = ["unshare", "--user", "--map-root-user", "--mount"]
AS_USER = ["unshare", "--user", "--map-user=1000", "--map-group=1000"]
TURNS_READ_ONLY = """
mount --bind "$0" "$0" && exec 3<&0 || exit
(read line <&3 && mount -o remount,bind,ro "$0" && echo read-only || kill $$) &
exec "$@" </dev/null 2>&1
"""
"""Runs a command, and makes its view of the folder `$0` read-only at the first line of input."""
NOTIFIES = """
import os, time
from otp.core.system.notify import notify_ready
notify_ready(os.environ["NOTIFY_SOCKET"])
time.sleep(300)
"""


def test_a_ready_line_that_is_read_after_the_exit(otp_start, tmp_path):
    broken = tmp_path / "broken"
    # The script looks for the file before it is ready. Otherwise its first run could find it.
    script = f"rm {broken} 2>/dev/null && echo Listening && exit 1; echo Listening; exec sleep 300"
    worker = otp.ChildSpec("worker", command=["sh", "-c", script], ready={"log": "Listening"})
    tree = otp.Supervisor("root", max_restarts=10, children=[otp.ChildSpec(**BYSTANDER), worker])
    node = otp_start(tree)
    bystander = row(node, "root/db").pid

    logger = freeze(node, "logger")
    broken.touch()
    with node.expect(otp.ChildStartFailed, "root/worker"):
        node.kill("worker")
    with node.expect(otp.ChildStarted, "root/worker"):
        os.kill(logger, signal.SIGCONT)

    assert row(node, "root/db").pid == bystander


def test_a_run_directory_that_turns_read_only(tmp_path):
    """Root's nodes keep their sockets for sd_notify elsewhere, so the node is another user."""
    tried = [*AS_ROOT_WITH_OWN_MOUNTS, *AS_USER, "true"]
    if subprocess.run(tried, capture_output=True, check=False).returncode:
        pytest.skip("this machine allows no namespaces")
    web = {"id": "web", "command": [sys.executable, "-c", NOTIFIES], "ready": "notify"}
    node = {"name": "shop", "logs": {"files": 0}}  # an open log would prevent the remount
    tree = {"id": "root", "node": node, "children": [BYSTANDER, web]}
    (tmp_path / "tree.yaml").write_text(json.dumps(tree))

    with tempfile.TemporaryDirectory() as runs:
        run = [*AS_USER, sys.executable, "-m", "otp", "run", "tree.yaml"]
        with subprocess.Popen(
            [*AS_ROOT_WITH_OWN_MOUNTS, "sh", "-c", TURNS_READ_ONLY, runs, *run],
            cwd=tmp_path,
            env={**os.environ, "OTP_RUNS_DIR": runs},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                next(line for line in process.stdout if "root/web" in line and "started" in line)
                (run_dir,) = Path(runs).glob("*/control.sock")
                with otp.connect(run_dir=run_dir.parent) as node:
                    bystander = row(node, "root/db").pid
                    print(file=process.stdin, flush=True)
                    assert "read-only\n" in process.stdout

                    with node.expect(otp.ChildStarted, "root/web", never=[otp.ChildStartFailed]):
                        node.kill("web")

                    assert row(node, "root/db").pid == bystander
            finally:
                process.terminate()
            assert process.wait(PATIENCE_SECONDS) == 0
