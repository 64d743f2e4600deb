"""The spawner, without a zygote."""

from __future__ import annotations

import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from otp.core.loop.reactor import Reactor
from otp.core.messages import KILLED, SHUTDOWN, Reason
from otp.core.network.transport import FrameSocket
from otp.core.system.oom import OomKills
from otp.core.tree import WireChild
from otp.supervisor import spawner as spawners
from otp.supervisor.spawner import ChildProcess, ProcessState, Spawner, exit_code, exit_reason


class Recorder:
    """Records what a supervisor would get."""

    def __init__(self) -> None:
        self.seen: list[str] = []

    def process_started(self, process: ChildProcess) -> None:
        self.seen.append("started")

    def process_ignored(self, process: ChildProcess) -> None:
        self.seen.append("ignored")

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        self.seen.append(f"exited: {reason}")


@pytest.fixture
def spawner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Spawner]:
    monkeypatch.setattr(spawners, "protect_from_oom", lambda: 0)  # not for this process
    monkeypatch.setattr(spawners, "raise_open_files", lambda: 1024)
    reactor = Reactor()
    yield Spawner(
        reactor,
        Mock(guard=lambda: None, output_pipes=lambda process: ()),
        node="a",
        creation="c",
        run_dir=str(tmp_path),
        heartbeat=1.0,
    )
    reactor.close()


def test_new_children_wait_until_others_are_forked(
    spawner: Spawner, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits = []
    for serial in range(spawners.STARTS_MAX + 1):
        waits.append(spawner.must_wait())
        spawner._unforked.add(serial)
    assert waits == [False] * spawners.STARTS_MAX + [True]
    monkeypatch.setattr(spawners, "_can_open", lambda count: False)
    monkeypatch.setattr(spawner, "flush", lambda: None)
    spawner._unforked = {1}
    assert spawner.must_wait(), "the next fork sets descriptors free"
    spawner._unforked = set()
    assert not spawner.must_wait(), "nothing will set any free: the start fails, and says why"


def test_a_program_that_exits_at_once_has_started(spawner: Spawner) -> None:
    """Another process, forked at the same time, may still have a copy of its control socket."""
    owner = Recorder()
    ours, copy = socket.socketpair()
    with copy:
        process = ChildProcess(1, "<c.1@a>", "x", WireChild("x", "program", command=("x",)), owner)
        process.control, process.os_pid = FrameSocket(ours), 7
        spawner._reaped(process, 5 << 8)
    assert owner.seen == ["started", "exited: crash: exit code 5"]


@pytest.mark.parametrize(
    ("membership", "name"),
    [
        ("0::/shop.service\n", "shop.service/memory.events"),
        ("4:memory:/shop\n0::/\n", "memory/shop/memory.oom_control"),
        ("4:memory:/docker/1\n", "memory/memory.oom_control"),
    ],
)
def test_each_recent_oom_kill_explains_one_exit(
    spawner: Spawner, tmp_path: Path, membership: str, name: str
) -> None:
    def exit_at(kills: object, *, by_node: bool = False) -> str:
        counter.write_text(f"oom_kill_disable 0\noom_kill {kills}\n")
        owner = Recorder()
        process = ChildProcess(1, "<c.1@a>", "x", WireChild("x", "server"), owner)
        process.is_killed = by_node
        ours, theirs = socket.socketpair()
        with theirs:
            process.control = FrameSocket(ours)
            spawner._reaped(process, 9)
        return owner.seen[-1].removeprefix("exited: ")

    counter = tmp_path / name
    counter.parent.mkdir(parents=True)
    counter.write_text("oom_kill 3\n")
    (tmp_path / "cgroup").write_text(membership)
    spawner._oom_kills = OomKills(str(tmp_path / "cgroup"), str(tmp_path))
    oom = "killed: out of memory (the kernel's OOM killer)"
    assert exit_at(3) == exit_at("?") == exit_at(5, by_node=True) == "killed"
    spawner.expire_oom_kills()
    assert [exit_at(5) for _ in range(3)] == [oom, oom, "killed"]
    counter.write_text("oom_kill 6\n")
    spawner.expire_oom_kills()
    spawner.expire_oom_kills()
    assert exit_at(6) == "killed"


def test_the_stop_signal_is_a_crash_unless_the_node_has_sent_it() -> None:
    """Otherwise a transient child would stay down after somebody's `kill`."""
    process = ChildProcess(1, "<c.1@a>", "x", WireChild("x", "program"), Recorder())

    process.state = ProcessState.STARTED
    assert exit_reason(process, signal.SIGTERM) == Reason("crash", "killed by SIGTERM")

    process.state = ProcessState.STOPPING
    assert exit_reason(process, signal.SIGTERM) == SHUTDOWN


def test_a_killed_child_has_the_exit_code_that_a_shell_would_report() -> None:
    process = ChildProcess(1, "<c.1@a>", "x", WireChild("x", "program"), Recorder())
    process.wait_status = signal.SIGKILL
    assert exit_code(process, KILLED) == 137
