"""Jobs of a shard with three copies, of which one belongs to the previous release at first."""

import json
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack, suppress
from functools import partial

import pytest

import otp
from otp.copies.copy_requests import GetCopy
from otp.testing import eventually
from tests.otp.durable.commands import on
from tests.otp.durable.jobs import Batch
from tests.otp.durable.nodes import WAIT_SECONDS
from tests.support.earlier import PREVIOUS_RELEASE, ROOT, code_of
from tests.support.ports import free_ports
from tests.system.help import key_file

NAMES = "abc"
wait_for = partial(eventually, within=WAIT_SECONDS, ignoring=(otp.OtpError,))
PRELUDE = "import otp\nvars(otp).setdefault('Outcome', getattr(otp, 'Outcome', list))\n"
"""Lets the previous release import the class."""


@pytest.fixture
def start(tmp_path):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
    network = {"peers": peers, "authkey_file": str(key_file(tmp_path))}
    (project := tmp_path / "project").mkdir()
    (project / "work.py").write_text(PRELUDE + (ROOT / "tests/otp/durable/jobs.py").read_text())

    def stop(node):
        with suppress(otp.OtpError):
            on(node, "stop")

    def start(name, code):
        durable = {"dir": name, "shards": 1, "copies": 3, "records_file": "records"}
        children = [
            {"id": "workers", "start": "work:Worker"},
            {"id": "batches", "start": "work:Batch", "durable": durable},
        ]
        options = {"name": name, "listen": peers[name], "run_dir": f"{runs}/{name}", **network}
        tree = {"id": "root", "node": options, "children": children}
        (project / f"{name}.yaml").write_text(json.dumps(tree))
        environ = os.environ | {"PYTHONPATH": str(code), "OTP_RUNS_DIR": runs}
        command = [sys.executable, "-m", "otp", "run", "-d", f"{name}.yaml"]
        subprocess.run(command, cwd=project, env=environ, check=True, timeout=WAIT_SECONDS)
        node = cleanup.enter_context(otp.connect(run_dir=options["run_dir"]))
        cleanup.callback(stop, node)
        return node

    with tempfile.TemporaryDirectory() as runs, ExitStack() as cleanup:
        yield start


def writer_among(nodes):
    roles = {name: node.call("batches/0", GetCopy("0-of-1")).role for name, node in nodes.items()}
    return next((name for name, role in roles.items() if role == "writer"), None)


def move_writer(nodes):
    old = wait_for(lambda: writer_among(nodes))
    nodes[old].restart("batches")
    wait_for(lambda: writer_among(nodes) not in (None, old))


@pytest.mark.long
def test_the_options_wait_for_the_upgrade_and_a_job_outlives_its_writer(start, tmp_path):
    older = code_of(PREVIOUS_RELEASE, tmp_path)
    nodes = {"a": start("a", ROOT), "b": start("b", ROOT), "c": start("c", older)}
    batch = nodes["a"].ref(Batch, "batches", key="a", timeout=WAIT_SECONDS)
    (log := tmp_path / "log").touch()
    wait_for(lambda: batch.read() == {})
    if writer_among(nodes) == "c":
        move_writer(nodes)
    with pytest.raises(otp.Undecodable, match="upgrade c"):
        batch.submit(str(log), ["wait"])

    on(nodes["c"], "stop")
    nodes["c"] = start("c", ROOT)
    wait_for(lambda: batch.submit(str(log), ["wait"]) is None)
    wait_for(log.read_text)
    move_writer(nodes)
    log.with_suffix(".go").touch()

    wait_for(lambda: batch.read() == {"wait": [otp.Outcome(7, name="wait")]})
    assert log.read_text() == "wait\n"
