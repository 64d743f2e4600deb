"""`otp.share` on real processes."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

import otp
from otp.testing import eventually
from tests.system.help import row
from tests.system.messages.holders import Holder, Saver, bump

np = pytest.importorskip("numpy")

ITEMS = 100_000
TREE = otp.Supervisor(
    "root",
    [
        otp.ChildSpec("holder", Holder),
        otp.Pool("pool", Holder, size=1),
        otp.task_pool("functions", size=1),
        otp.task_supervisor("tasks"),
    ],
)


@pytest.fixture(scope="module")
def node() -> Iterator[otp.Node]:
    with otp.start(TREE) as node:
        yield node


def holders_of(inode: str) -> set[int]:
    """Returns the processes of this test that have a memory file open or mapped."""
    found = set()
    for process in (psutil.Process(), *psutil.Process().children(recursive=True)):
        folder = Path(f"/proc/{process.pid}")
        with contextlib.suppress(OSError):
            lines = (folder / "maps").read_text().splitlines()
            inodes = {line.split()[4] for line in lines if "otp-message" in line}
            for fd in (folder / "fd").iterdir():
                with contextlib.suppress(OSError):
                    if "otp-message" in os.readlink(fd):
                        inodes.add(str(fd.stat().st_ino))
            if inode in inodes:
                found.add(process.pid)
    return found


def test_calls_map_one_file_and_change_it_privately(on_shared_node) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.ChildSpec("holder", Holder)]))
    holder = node.ref(Holder, "holder", timeout=60)
    array = np.zeros(ITEMS)
    shared = otp.share(array)
    array[0] = 7
    first, inode = holder.bump(shared)
    assert holder.bump(shared) == (first, inode) == (1, inode)
    assert os.getpid() in holders_of(inode)


@pytest.mark.long
def test_pools_and_tasks_map_the_same_file_and_release_it(node: otp.Node) -> None:
    shared = otp.share(np.zeros(ITEMS))
    expected = node.ref(Holder, "pool", timeout=60).bump(shared)
    assert holders_of(expected[1])
    assert node.start_task(bump, shared).result(60) == expected
    with otp.Executor(node, "functions") as executor:
        assert set(executor.map(bump, [shared] * 5)) == {expected}
        assert executor.submit(lambda d: bump(d["a"][0]), {"a": [shared]}).result(60) == expected
        del shared
        eventually(lambda: not holders_of(expected[1]))


@pytest.mark.long
def test_a_reply_can_be_shared_and_even_its_short_arrays_are_mapped(node: otp.Node) -> None:
    class Local(list):
        """Cannot be imported, so it is pickled by value."""

    arrays = node.ref(Holder, "holder", timeout=60).shared(Local(np.zeros((100, 1000))))
    _, inode = bump(arrays[50])
    eventually(lambda: holders_of(inode) == {os.getpid()})
    del arrays
    assert not holders_of(inode)


@pytest.mark.long
def test_casts_outlive_the_stand_in_and_a_kill_frees_the_memory(node: otp.Node) -> None:
    holder = node.ref(Holder, "holder", timeout=60)
    pid = row(node, "root/holder").pid
    shared = otp.share(np.zeros(20 * ITEMS))
    _, inode = holder.bump(shared)
    os.kill(pid, signal.SIGSTOP)
    for _ in range(10):  # as copies, they would not fit into the window
        holder.keep.cast(shared)
    holder.drop.cast()
    holder.keep.cast(shared)
    del shared
    os.kill(pid, signal.SIGCONT)
    holder.echo(None)
    eventually(lambda: holders_of(inode) == {pid})
    with node.expect(otp.ChildStarted, "root/holder"):
        os.kill(pid, signal.SIGKILL)
    assert not holders_of(inode)


@pytest.mark.long
def test_misuse_is_explained(node: otp.Node) -> None:
    shared = otp.share(b"data")
    with pytest.raises(otp.Undecodable, match=r"otp\.share.*pass the value itself"):
        node.ref(Holder, "holder@other").echo(shared)
    with pytest.raises(otp.Undecodable, match=r"parts\[0\].*otp\.share.*pass the value itself"):
        node.ref(Saver, "saver", key="a").take([shared])
    with pytest.raises(AttributeError, match="use the original value"):
        shared.hex()
    with pytest.raises(TypeError, match="the generator cannot be pickled"):
        otp.share(n for n in range(3))
