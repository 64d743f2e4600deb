"""A fork server that never gets through its imports, without real processes."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import closing
from typing import Any, cast

import pytest

from otp.core.codec import encode
from otp.core.loop.reactor import Reactor
from otp.core.messages import Reason
from otp.core.protocol.frames import ImportBegan, Preload
from otp.core.protocol.release import Code, Project
from otp.core.tree import WireChild
from otp.releases.table import Release
from otp.supervisor.releases import fork_servers
from otp.supervisor.spawner import ChildProcess, Spawner, exit_reason


class HangingSpawner:
    """Each of its processes hangs in the import of `shop`."""

    preload = Preload((), ())

    def __init__(self, reactor: Reactor) -> None:
        self.reactor = reactor
        self.processes: dict[int, ChildProcess] = {}

    def prepare(self) -> list[str]:
        release = Release("r", Code("r", "r", Project(())))
        spawner = cast(Spawner, self)
        server = fork_servers.ForkServer(release, self.reactor, spawner, cwd="", environ={})
        answers: list[str] = []
        server.when_ready(answers.append)
        return answers

    def spawn(self, spec: WireChild, address: str, owner: Any, **_: Any) -> Any:
        self.processes[1] = ChildProcess(1, "", address, spec, owner)
        return self.processes[1], None

    def send(self, process: Any, message: Preload) -> None:
        process.on_message(encode(ImportBegan("shop")))

    def kill_for(self, process: ChildProcess, reason: Reason | None) -> None:
        del self.processes[process.serial]
        process.kill_reason = reason
        process.wait_status = signal.SIGKILL
        process.owner.process_exited(process, exit_reason(process, signal.SIGKILL))


@pytest.fixture
def spawner() -> Iterator[HangingSpawner]:
    with closing(Reactor()) as reactor:
        yield HangingSpawner(reactor)


def test_a_hanging_import_is_named_and_not_repeated(
    spawner: HangingSpawner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fork_servers, "IMPORT_SECONDS_MAX", 0)
    answers = spawner.prepare()
    spawner.reactor.run_once()
    (problem,) = answers
    assert problem.startswith("importing 'shop' did not finish")
    assert not spawner.processes


def test_a_killed_import_is_repeated_up_to_a_limit(spawner: HangingSpawner) -> None:
    answers = spawner.prepare()
    for _ in range(fork_servers.KILLS_MAX + 1):
        assert not answers
        spawner.kill_for(spawner.processes[1], None)
    (problem,) = answers
    assert "killed" in problem
    assert not spawner.processes
