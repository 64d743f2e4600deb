"""Which running nodes count as lost, so that `otp run` refuses their name."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from contextlib import contextmanager

import pytest

from otp.client.nodes.lost_nodes import require_none_lost

pytestmark = pytest.mark.long

OWN_MOUNTS = ("unshare", "--user", "--map-root-user", "--mount")
SLOW_EXIT = """
import os, sys
if "otp.node" in " ".join(sys.orig_argv):
    remove = os.rmdir
    def rmdir(path, **options):
        remove(path, **options)
        if os.path.dirname(path) == os.environ["OTP_RUNS_DIR"]:
            with open("gate") as gate:
                gate.read()
    os.rmdir = rmdir
"""


@contextmanager
def running(folder, *prefix, **variables):
    """Yields the folder of run directories and the node, once its child has opened a FIFO."""
    (folder / "tree.yaml").write_text("id: shop\nchildren: [{id: cat, command: [cat, child]}]")
    os.mkfifo(folder / "child")
    with tempfile.TemporaryDirectory() as home:
        command = [*prefix, sys.executable, "-m", "otp", "run", "tree.yaml", "--name", "shop"]
        environ = {**os.environ, "OTP_RUNS_DIR": home, **variables}
        with subprocess.Popen(command, cwd=folder, env=environ) as node:
            try:
                with open(folder / "child", "w"):
                    yield home, node
            finally:
                node.terminate()


def test_a_node_in_a_container_is_not_lost(tmp_path):
    if subprocess.run([*OWN_MOUNTS, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this machine allows no namespaces")
    script = 'mount -t tmpfs -o mode=700 none "$OTP_RUNS_DIR" && exec "$@"'
    with running(tmp_path, *OWN_MOUNTS, "sh", "-c", script, "sh") as (home, _):
        assert os.listdir(home) == []
        require_none_lost([home], "shop")


def test_a_node_that_exits_slowly_is_not_lost(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(SLOW_EXIT)
    os.mkfifo(tmp_path / "gate")
    with running(tmp_path, PYTHONPATH=str(tmp_path)) as (home, node):
        node.terminate()
        with open(tmp_path / "gate", "w"):
            assert os.listdir(home) == ["logs"]
            require_none_lost([home], "shop")
