"""Who came to us: children that are not among the known.

What Linux tells of processes, beside what psutil makes of the same.
"""

from __future__ import annotations

import os
import subprocess
import sys
from multiprocessing.connection import wait
from pathlib import Path

import psutil
import pytest

from otp.core.system import linux

SCRIPT = """
import os, random, sys
from otp.core.system import linux
if "plain" in sys.argv:
    os.open = lambda *_: (_ for _ in ()).throw(FileNotFoundError())
from otp.core.system.linux import children
own = linux.OwnChildren(children)

def child():
    pid = os.fork()
    if pid == 0:
        sys.stdin.read()
        os._exit(0)
    return pid

assert own.orphans() == set()
first, second, third = (child() for _ in range(3))
assert own.orphans([first, second, third]) == set()
assert own.orphans([first], [third]) == {second}
assert own.orphans() == {first, second, third}
many = {child() for _ in range(60)}  # of them a dead one is a child as well, until it is reaped
os.kill(first, 9)
os.waitid(os.P_PID, first, os.WEXITED | os.WNOWAIT)
assert own.orphans(many) == {first, second, third}
os.waitpid(first, 0)
assert own.orphans(many, [third]) == {second}
for pid in many | {second, third}:
    os.kill(pid, 9)
    os.waitpid(pid, 0)
known, orphans, dice = set(), set(), random.Random(7)
for _ in range(150):  # whatever comes and goes between two looks, in whichever order
    for _ in range(dice.choice((0, 1, 1, 2))):
        side = dice.choice((known, known, known, orphans))
        if side and dice.random() < 0.5:
            pid = dice.choice(sorted(side))
            os.kill(pid, 9)
            os.waitpid(pid, 0)
            side.remove(pid)
        else:
            side.add(child())
    assert own.orphans(known) == orphans
assert not any(map(os.get_inheritable, own.fds()))
"""


def run(*arguments: str) -> None:
    command = [sys.executable, "-c", SCRIPT, *arguments]
    done = subprocess.run(
        command, check=False, stdin=subprocess.DEVNULL, capture_output=True, timeout=30
    )
    assert done.returncode == 0, done.stderr.decode()


@pytest.mark.long
def test_orphans_are_children_that_are_not_known() -> None:
    run()


@pytest.mark.long
def test_orphans_without_the_list_of_the_kernel() -> None:
    run("plain")


NOBODY = 2**22 + 1
PARENT = "import os, sys; os.fork(); print(flush=True); sys.stdin.read()"


def test_children_and_subtrees(monkeypatch: pytest.MonkeyPatch) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", PARENT], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdin is not None and process.stdout is not None
        assert process.stdout.readline() + process.stdout.readline() == b"\n\n"
        (child,) = linux.children(process.pid)
        table = linux.process_table()
        monkeypatch.setattr(linux, "_KERNEL_LISTS_CHILDREN", False)
        assert linux.children(process.pid) == {child}
        process.stdin.close()
    assert process.pid in table[os.getpid()]
    assert list(linux.subtree(process.pid, table)) == [process.pid, child]
    assert list(linux.subtree(process.pid, table, without={child})) == [process.pid]


def test_the_start_time() -> None:
    assert linux.started_at(os.getpid()) == pytest.approx(psutil.Process().create_time(), abs=2)


def test_memory() -> None:
    own = [os.getpid()]
    exact = linux.memory_bytes(own, exact_above=0)
    assert 2**20 < linux.private_bytes() <= exact <= linux.memory_bytes(own)


def test_cpu_time() -> None:
    times = psutil.Process().cpu_times()
    assert linux.cpu_seconds(os.getpid()) == pytest.approx(times.user + times.system, abs=1)
    with_children = linux.cpu_seconds(os.getpid(), exited_children=True)
    assert with_children == pytest.approx(sum(times[:4]), abs=1)


def test_a_process_that_does_not_exist() -> None:
    assert linux.children(NOBODY) == set()
    assert list(linux.subtree(NOBODY, linux.process_table())) == [NOBODY]
    assert linux.started_at(NOBODY) == 0
    assert linux.cpu_seconds(NOBODY) is None
    assert linux.memory_bytes([NOBODY], exact_above=-1) == 0


def test_a_process_name_may_contain_anything(tmp_path: Path) -> None:
    """The kernel puts the name in the middle of the line, as it is."""
    shell = tmp_path / "a) (b 1 2"
    shell.symlink_to("/bin/cat")
    with subprocess.Popen([shell], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(b"\n")
        process.stdin.flush()
        process.stdout.readline()
        assert process.pid in linux.process_table()[os.getpid()]
        process.stdin.close()


def test_the_ancestors_of_a_process() -> None:
    found = list(linux.ancestors(os.getpid()))
    assert found == [os.getpid(), *(parent.pid for parent in psutil.Process().parents())]
    assert list(linux.ancestors(NOBODY)) == [NOBODY]
    assert list(linux.ancestors(0)) == []  # of a sender in another PID namespace


def test_a_pidfd_is_readable_when_the_process_has_exited() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        pidfd = linux.open_pidfd(process.pid)
        assert not os.get_inheritable(pidfd)
        assert wait([pidfd], 0) == []
        process.kill()
        assert wait([pidfd], 10) == [pidfd]
    os.close(pidfd)
    with pytest.raises(ProcessLookupError):
        linux.open_pidfd(NOBODY)


def test_a_memory_file_closes_at_exec() -> None:
    fd = linux.create_memory_file("été")
    assert not os.get_inheritable(fd)
    assert os.readlink(f"/proc/self/fd/{fd}") == "/memfd:été (deleted)"
    os.close(fd)
    with pytest.raises(OSError, match="Invalid argument"):
        linux.create_memory_file("x" * 250)


def test_an_orphan_counts_as_a_child_of_its_owner(monkeypatch):
    monkeypatch.setattr(linux, "_process_table", lambda: {10: [11, 12, 13], 11: [14]})
    monkeypatch.setattr(linux, "orphans_by_owner", lambda *_: {11: [12], 0: [13]})

    assert linux.process_table(10, known={11}) == {10: [11, 12, 13], 11: [14, 12]}
