"""The node or its zygote is at its limit of open files for a while."""

import resource

import pytest

import otp
from otp.testing import eventually
from tests.support.ports import free_ports
from tests.system.help import PATIENCE_SECONDS, row


@pytest.mark.parametrize("process", ["node", pytest.param("zygote", marks=pytest.mark.long)])
def test_restarts_wait_and_probes_do_not_fail(otp_start, process):
    (port,) = free_ports(1)
    often = {"interval": 0.05, "timeout": PATIENCE_SECONDS, "failures": 1}
    sleep = ["sleep", "infinity"]
    children = [
        otp.ChildSpec("victim", command=sleep),
        otp.ChildSpec("exec", command=sleep, liveness=otp.Liveness(exec=["true"], **often)),
        otp.ChildSpec(
            "tcp",
            command=sleep,
            socket=f"127.0.0.1:{port}",
            liveness=otp.Liveness(tcp=f"127.0.0.1:{port}", **often),
        ),
    ]
    node = otp_start(otp.Supervisor("root", children, max_restarts=3, max_seconds=2))
    before = {one.path: one.pid for one in node.processes()}
    pid = node.pid if process == "node" else before["zygote"]

    with (
        node.expect(otp.NodeFault, timeout=PATIENCE_SECONDS) as skipped,
        node.expect(otp.RestartDelayed, "root/victim", timeout=PATIENCE_SECONDS),
    ):
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        node.kill("victim")
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)

    assert "its `liveness` probe cannot run" in skipped.report.text
    eventually(lambda: row(node, "root/victim").state == "running", within=PATIENCE_SECONDS)
    after = {one.path: one.pid for one in node.processes()}
    assert [path for path in before if before[path] != after[path]] == ["root/victim"]
