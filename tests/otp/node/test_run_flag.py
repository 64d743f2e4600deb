"""The line in the lasting logs about a node that did not stop cleanly."""

import os
import shutil
import signal
from pathlib import Path

import pytest

import otp
from otp.core.node_files import run_marker
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, write

pytestmark = pytest.mark.long

LINE = "did not stop cleanly"


def flags_in(folder):
    return [file for file in Path(folder).glob(".*.running") if file.stat().st_size]


@pytest.mark.parametrize("logs", ["{}", "{format: text}", "{dir: out}"])
def test_only_a_lost_node_leaves_a_line(otp_main, home, tmp_path, logs):
    head = f"id: shop\nproduction: true\nnode: {{logs: {logs}}}\n"
    write(tmp_path, supervisors_yaml=head + "children: [{id: web, command: [sleep, '600']}]")
    tree = otp.load(tmp_path / "supervisors.yaml")

    with otp.start(tree) as node:
        folder = run_marker.read(node.run_dir).log_dir
    with otp.start(tree) as node:
        eventually(lambda: flags_in(folder), within=SECONDS_MAX)
        os.kill(node.pid, signal.SIGKILL)
        node.wait()
        shutil.rmtree(node.run_dir)  # as a reboot does
    assert LINE not in otp_main("logs", "--dir", folder).stdout

    with otp.start(tree):
        eventually(lambda: LINE in otp_main("logs", "--dir", folder).stdout, within=SECONDS_MAX)
    with otp.start(tree):
        eventually(lambda: flags_in(folder), within=SECONDS_MAX)
    assert otp_main("logs", "--dir", folder).stdout.count(LINE) == 1
    assert not [*Path(folder).glob(".*")]
    shutil.rmtree(home / "logs", ignore_errors=True)


def test_a_running_node_in_the_same_folder_is_not_taken_for_dead(otp_main, tmp_path):
    tree = otp.Supervisor("shop", [otp.ChildSpec("web", command=["sleep", "600"])])
    logs = otp.LogOptions(dir=str(tmp_path))
    with otp.start(tree, logs=logs):
        eventually(lambda: flags_in(tmp_path), within=SECONDS_MAX)
        otp.start(tree, logs=logs).close()
        assert flags_in(tmp_path)
    assert LINE not in otp_main("logs", "--dir", str(tmp_path)).stdout
