"""A huge timeout means "as long as it takes", although `poll` and timers have limits."""

import subprocess
import sys
from contextlib import closing

import pytest

import otp
from otp.cli.main import main
from otp.copies.store_timeout import StoreTimeout
from otp.spec.etcd import EtcdOptions
from tests.support.ports import free_ports

SECONDS_MAX = 60
AGES = 1e12

WORKER = """
import atexit, pathlib
import otp

class Worker(otp.Actor):
    def __init__(self) -> None:
        atexit.register(pathlib.Path(__file__).with_name("exited").touch)

    def ping(self) -> str:
        return "pong"
"""
TREE = """
id: root
shutdown: {ages}
node:
  cluster: {{records_file: records.sqlite, lease: {ages}}}
children:
  - id: worker
    start: "patient:Worker"
    singleton: true
    shutdown: {ages}
    start_timeout: {ages}
    heartbeat: {ages}
"""


@pytest.mark.long
def test_a_tree_with_huge_timeouts_starts_answers_and_stops(otp_disk_path):
    (otp_disk_path / "patient.py").write_text(WORKER)
    (otp_disk_path / "supervisors.yaml").write_text(TREE.format(ages=int(AGES)))

    def run(*words):
        command = [sys.executable, "-m", "otp", *words, "--timeout", "99999999d"]
        return subprocess.check_output(command, cwd=otp_disk_path, text=True, timeout=SECONDS_MAX)

    run("run", "-d")
    try:
        assert "pong" in run("call", "worker", "ping")
    finally:
        run("stop")

    assert (otp_disk_path / "exited").exists()


def test_a_node_stops_with_a_timeout_of_30_days(otp_start):
    node = otp_start(otp.Supervisor("root", []))

    assert main(["stop", "--run-dir", node.run_dir, "--timeout", "30d"]) == 0
    assert node.wait() == 0


def test_huge_timeouts_for_etcd_fit_a_socket():
    etcd = pytest.importorskip("otp.copies.etcd")
    endpoint = f"http://127.0.0.1:{free_ports(1)[0]}"
    options = EtcdOptions(endpoints=(endpoint,), connect_timeout=AGES, request_timeout=AGES)
    client = etcd.connect(options, endpoint)

    with closing(client.session), pytest.raises(OSError, match="refused"):
        client.session.get(f"{endpoint}/version", timeout=client.timeout)
    assert max(*client.timeout, StoreTimeout(AGES, AGES).seconds) * 1000 < 2**31
