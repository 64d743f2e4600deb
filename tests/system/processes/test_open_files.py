"""A node at its limit of open files keeps the children that run, and can restart them."""

from __future__ import annotations

import contextlib
import os
import resource
import signal

import pytest

import otp
from otp.testing import Start
from tests.system import workers as w
from tests.system.help import row

LIMIT = 128
POOL = otp.Supervisor(
    "root", [otp.ChildSpec("worker", w.Counter)], strategy="simple_one_for_one", max_restarts=1
)


def limit_open_files(pid: int, soft: int) -> None:
    hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)[1]
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (soft, hard))


def start_until_refused(node: otp.Node) -> int:
    """Start workers until the node refuses one. Returns their number."""
    for count in range(LIMIT):
        try:
            node.start_dynamic("/", f"w{count}")
        except otp.SupervisorError as error:
            assert f"the node has almost {LIMIT} open files, its limit" in str(error)
            return count
    raise AssertionError("the node refuses no worker")


@pytest.mark.long
@pytest.mark.parametrize("victim", ["root/w0", "otp/mailroom"])
def test_a_restart_at_the_limit_leaves_the_others_alone(otp_start: Start, victim: str) -> None:
    node = otp_start(POOL)
    limit_open_files(node.pid, LIMIT)
    count = start_until_refused(node)
    before = {info.path: info.pid for info in node.processes() if info.path != victim}
    with node.expect(otp.ChildStarted, victim, never=[otp.ChildStartFailed, otp.NodeFault]):
        node.kill(victim.partition("/")[2])
    after = {info.path: info.pid for info in node.processes() if info.path != victim}
    assert after == before
    assert [node.call(f"w{number}", w.Add(1)) for number in range(count)] == [1] * count


@pytest.mark.long
def test_as_many_children_start_at_a_time_as_there_are_descriptors_for(otp_start: Start) -> None:
    node = otp_start(otp.Supervisor("root"), logs=otp.LogOptions(output="none"))
    limit_open_files(node.pid, 2 * LIMIT)  # 3 for each child, and more for a moment at its start
    env = {"LARGE": 50_000 * "x"}  # fills the socket to the zygote, so that descriptors wait
    specs = {f"c{number}": {"command": ["sleep", "300"], "env": env} for number in range(60)}
    children = [otp.ChildSpec(id, **fields) for id, fields in specs.items()]
    node.start_child("/", otp.Supervisor("many", children, parallel=True))
    assert {row(node, f"root/many/{child.id}").state for child in children} == {"running"}


@pytest.mark.long
@pytest.mark.parametrize("nested", [False, True], ids=["child", "supervisor"])
def test_a_restart_waits_for_descriptors(otp_start: Start, nested: bool) -> None:
    """The restarted supervisor cannot start its child, which is no reason to give up either."""
    inner = otp.Supervisor("pool", [otp.ChildSpec("a", w.Counter)], max_restarts=0 if nested else 1)
    node = otp_start(otp.Supervisor("root", [inner], max_restarts=1))
    soft = resource.prlimit(node.pid, resource.RLIMIT_NOFILE)[0]
    pid = row(node, "root/pool/a").pid
    with contextlib.ExitStack() as stack:
        started = stack.enter_context(node.expect(otp.ChildStarted, "root/pool/a"))
        with node.expect(otp.RestartDelayed):
            limit_open_files(node.pid, 1)
            os.kill(pid, signal.SIGKILL)
        limit_open_files(node.pid, soft)
    assert started.report.pid != pid
