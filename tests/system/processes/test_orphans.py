"""Odd moments and odd families: see `test_no_orphans` for the table of who may be killed."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

import otp
from otp.core.system.linux import orphans_by_owner
from otp.testing import Start, eventually
from tests.support.gate import Gate
from tests.support.shared_node import Grow
from tests.system import odd_workers as odd
from tests.system import workers as w
from tests.system.help import (
    GONE_SECONDS_MAX,
    PATIENCE_SECONDS,
    assert_gone,
    family,
    freeze,
    open_files,
    row,
    spares,
    strangers,
)

TREE = otp.Supervisor(
    "root",
    max_restarts=100,
    children=[
        otp.ChildSpec("parent", odd.Parent, shutdown=0.5),
        otp.ChildSpec("counter", w.Counter),
        otp.ChildSpec("program", command=[sys.executable, "-c", odd.DAEMON], restart="temporary"),
        otp.ChildSpec("plain", odd.waits),
    ],
)


def kin(node: otp.Node) -> set[int]:
    return set(node.call("parent", odd.Kin()))


@pytest.mark.long
def test_what_a_worker_started_goes_with_it(on_shared_node: Grow) -> None:
    node = on_shared_node(TREE)
    before = kin(node)
    assert all(psutil.pid_exists(pid) for pid in before)
    with node.expect(otp.ChildExited, "root/parent"):
        node.kill("parent")
    # Nothing is left when its death is told: so the next one finds the ports and files free.
    assert not any(psutil.pid_exists(pid) for pid in before)
    eventually(lambda: kin(node), ignoring=(otp.OtpError,))
    before = kin(node)
    node.terminate_child("/", "parent")
    assert not any(psutil.pid_exists(pid) for pid in before)


@pytest.mark.long
def test_a_lost_zygote_whose_children_are_frozen_leaves_nothing(otp_start: Start) -> None:
    node = otp_start(TREE)
    old = (family(node.pid) | kin(node)) - {node.pid}
    freeze(node, "counter")
    freeze(node, "parent")
    with node.expect(otp.ChildStarted, "root/plain"):
        node.kill("zygote")
    assert_gone(old)
    assert node.call("counter", w.Add(1)) == 1
    assert kin(node).isdisjoint(old)


@pytest.mark.long
def test_a_lost_mailroom_takes_nobody_along(otp_start: Start) -> None:
    node = otp_start(TREE)
    gone = ("otp/mailroom", "root/program")  # the program ends by itself
    old = {info.pid for info in node.processes() if info.pid and info.path not in gone}
    old |= kin(node)
    with node.expect(otp.ChildStarted, "otp/mailroom"):
        node.kill("mailroom")
    assert node.call("counter", w.Add(1)) == 1
    assert all(psutil.pid_exists(pid) for pid in old)


BOOTING = """
import sys, otp
from tests.support.gate import Gate
from tests.system import odd_workers as odd
otp.start(otp.Supervisor("root", children=[
    otp.ChildSpec("parent", odd.Parent),
    otp.ChildSpec("hangs", odd.HangsInInit, args={"gate": Gate(sys.argv[1])}),
]))
"""


@pytest.mark.long
def test_a_host_lost_while_its_tree_starts(gate: Gate) -> None:
    with subprocess.Popen([sys.executable, "-c", BOOTING, gate.folder]) as host:
        gate.arrived()
        pids = family(host.pid) - {host.pid}
        assert len(pids) > 4
        host.kill()
    assert_gone(pids)


@pytest.mark.long
def test_a_frozen_zygote_does_not_keep_a_node_from_ending(otp_start: Start) -> None:
    node = otp_start(TREE)
    old = family(node.pid) | kin(node)
    freeze(node, "zygote")
    psutil.Process(node.pid).terminate()
    assert node.process.wait(PATIENCE_SECONDS) == 0
    assert_gone(old)


def test_restarts_leak_no_descriptors(otp_start: Start) -> None:
    # Without orphans, which the zygote adopts, and which would look like its spare.
    counter = otp.ChildSpec("counter", w.Counter)
    node = otp_start(otp.Supervisor("root", max_restarts=100, children=[counter]))
    pids = [node.pid, row(node, "zygote").pid, row(node, "otp/mailroom").pid]

    def restart() -> None:
        with node.expect(otp.ChildStarted, "root/counter"):
            node.kill("counter")
        node.call("counter", w.Add(1))
        eventually(lambda: spares(node), ignoring=(psutil.NoSuchProcess,))

    restart()
    before = {pid: open_files(pid) for pid in pids}
    for _ in range(10):
        restart()
    # A connection that the other side has just closed may be seen a moment later.
    eventually(lambda: all(open_files(pid) <= before[pid] for pid in pids))


@pytest.mark.long
def test_children_inherit_no_sockets_of_each_other(on_shared_node: Grow) -> None:
    node = on_shared_node(TREE)
    sockets = {}
    for path in ("counter", "plain", "parent"):
        pid = row(node, f"root/{path}").pid
        links = [os.readlink(f"/proc/{pid}/fd/{fd}") for fd in os.listdir(f"/proc/{pid}/fd")]
        sockets[path] = {link for link in links if link.startswith("socket:")}
        assert len(sockets[path]) == 2, sockets
    assert not set.intersection(*sockets.values())


@pytest.mark.long
def test_what_a_fork_bomb_left_is_chased_to_the_end(otp_start: Start) -> None:
    bomb = (
        "import os, time\n"
        "until = time.monotonic() + 0.5\n"
        "while time.monotonic() < until:\n"
        "    if os.fork(): os._exit(0)\n"
        "    os.setsid()\n"
        "time.sleep(3600)"
    )
    tree = otp.Supervisor("root", children=[otp.Supervisor("pool", max_restarts=100)])
    node = otp_start(tree)
    command = [sys.executable, "-c", bomb]
    with node.expect(otp.ChildExited, "root/pool/bomb"):
        spec = otp.ChildSpec("bomb", command=command, restart="temporary")
        node.start_child("pool", spec)
    eventually(lambda: not strangers(node), ignoring=(psutil.NoSuchProcess,))


JOBS = """
import os, time
for _ in range(20):
    os.system("true &")  # the shell exits first, and leaves this process behind
open({file!r}, "w").close()
time.sleep(3600)
"""


@pytest.mark.long
def test_what_a_running_program_leaves_behind_is_reaped(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    """Else the zombies would fill the process table, one for each background job."""
    file = tmp_path / "done"
    command = [sys.executable, "-c", JOBS.format(file=str(file))]
    node = on_shared_node(otp.Supervisor("root", children=[otp.ChildSpec("jobs", command=command)]))
    eventually(file.exists)
    program, zygote = (psutil.Process(row(node, path).pid) for path in ("root/jobs", "zygote"))
    eventually(lambda: not program.children())
    known = {program.pid, row(node, "otp/mailroom").pid}
    eventually(lambda: len({child.pid for child in zygote.children()} - known) <= 1)  # a spare


CLEAN_DAEMON = """
import os, resource, sys, time
if os.fork() == 0:
    os.setsid()
    if "su" in sys.argv:
        resource.setrlimit(10, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    if os.fork() == 0:
        os.execve("/bin/sh", ["sh", "-c", "echo $$ > " + sys.argv[1] + "; exec sleep 3600"], {})
    os._exit(0)
os.wait()
time.sleep(3600)
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("started_by", "isolation"),
    [
        ("itself", "none"),
        ("itself", "pidns"),
        ("su", "none"),
        ("su", "pidns"),
    ],
)
def test_a_daemon_lives_as_long_as_the_program_that_started_it(
    otp_start: Start,
    tmp_path: Path,
    request: pytest.FixtureRequest,
    started_by: str,
    isolation: str,
) -> None:
    """It has a session and an environment of its own, and the zygote as its parent.

    `su` also resets the limits.
    """
    if isolation == "pidns":
        request.getfixturevalue("pidns")
    if started_by == "su" and os.getuid() != 0:
        pytest.skip("only root can use `su` without a password")
    file = tmp_path / "pid"
    command = [sys.executable, "-c", CLEAN_DAEMON, str(file), started_by]
    children = [otp.ChildSpec("program", command=command), otp.ChildSpec("counter", w.Counter)]
    tree = otp.Supervisor("root", children=children, max_restarts=9)
    node = otp_start(tree, isolation=isolation)
    eventually(lambda: file.exists() and file.read_text())
    zygote = psutil.Process(row(node, "zygote").pid)
    sleep = ["sleep", "3600"]  # the shell writes its pid first, then becomes this program
    (daemon,) = eventually(
        lambda: [p.pid for p in zygote.children() if p.cmdline() == sleep],
        ignoring=(psutil.Error,),  # other children may exit now
    )
    with node.expect(otp.ChildStarted, "root/counter"):
        node.kill("counter")
    owner = row(node, "root/program").pid
    known = {row.pid for row in node.processes()}
    assert orphans_by_owner(zygote.pid, known)[owner] == [daemon]
    with node.expect(otp.ChildExited, "root/program"):
        node.kill("program")
    assert not psutil.pid_exists(daemon)


RING_COUNT = 12
# Processes in a ring: each restarts the next one when it exits, until the time is over.
RING = """
import fcntl, os, signal, sys, time
SECONDS, count, folder = 8, int(sys.argv[1]), sys.argv[2]
end = time.monotonic() + SECONDS
signal.signal(signal.SIGCHLD, signal.SIG_IGN)

def lock(number):
    fd = os.open(f"{folder}/{number}", os.O_CREAT | os.O_RDWR | os.O_APPEND)
    fcntl.flock(fd, fcntl.LOCK_EX)  # waits until the process with this number has exited
    return fd

number, own = 0, lock(0)
while True:
    signal.alarm(SECONDS)
    following = (number + 1) % count
    fd = lock(following)
    if time.monotonic() > end:
        break
    if os.fork() == 0:
        os.close(own)
        number, own = following, fd
        os.write(own, b".")
    else:
        os.close(fd)
"""


def ring(folder: Path) -> set[int]:
    """The running processes of a ring."""
    found = set()
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            if process.cmdline()[-1:] == [str(folder)] and process.status() != psutil.STATUS_ZOMBIE:
                found.add(process.pid)
    return found


@pytest.mark.long
@pytest.mark.parametrize("victim", ["node", "program"])
def test_orphans_that_restart_each_other_are_killed(
    otp_start: Start, tmp_path: Path, victim: str
) -> None:
    command = [sys.executable, "-c", RING, str(RING_COUNT), str(tmp_path)]
    spec = otp.ChildSpec("ring", command=command, restart="temporary")
    node = otp_start(otp.Supervisor("root", children=[spec]))
    eventually(lambda: len(ring(tmp_path)) == RING_COUNT)
    if victim == "node":
        os.kill(node.pid, signal.SIGKILL)
    else:
        with node.expect(otp.ChildExited, "root/ring"):
            node.kill("ring")
        assert not ring(tmp_path)
    eventually(lambda: not ring(tmp_path), within=GONE_SECONDS_MAX)
    starts = sum(file.stat().st_size for file in tmp_path.iterdir())
    assert starts < 2 * RING_COUNT, "they had the time to restart each other"
