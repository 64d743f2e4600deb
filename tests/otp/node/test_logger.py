"""The node's side of the logger, without processes."""

from __future__ import annotations

import os
import time
from typing import cast

import pytest

from otp.core.codec import encode
from otp.core.loop.reactor import Reactor
from otp.core.protocol.frames import Control, LogReport, NodeConfig, ReportsLogged
from otp.core.reports import ChildStarted
from otp.core.tree import LogConfig, WireChild, WireSupervisor
from otp.node.logger import LoggerManager
from otp.supervisor.spawner import ChildProcess, ProcessOwner, Spawner


class Loggers:
    """Stands for the spawner, and keeps what each logger was sent."""

    def __init__(self) -> None:
        self.sent: list[list[int]] = []
        self.times: list[float] = []

    def send(self, process: ChildProcess, message: Control, fds: tuple[int, ...] = ()) -> None:
        if isinstance(message, LogReport):
            self.sent[-1].append(message.serial)
            self.times.append(message.at)


def test_no_third_logger_gets_a_report_that_crashed_two() -> None:
    loggers, faults = Loggers(), list[str]()
    config = NodeConfig("a", "", WireSupervisor("root"), b"", logs=LogConfig("json"))
    manager = LoggerManager(Reactor(), config, cast(Spawner, loggers), faults.append)
    for text in ("one", "two", "three"):
        manager.log_text(text)
    for serial in range(4):
        spec = WireChild("logger", kind="logger")
        process = ChildProcess(serial, f"<c.{serial}@a>", "", spec, cast(ProcessOwner, None))
        loggers.sent.append([])
        manager.process_spawned(process)
        assert process.on_message is not None
        process.on_message(encode(ReportsLogged(1)))
        manager.process_exited(process)
    assert loggers.sent == [[1, 2, 3], [2, 3], [3], [3]]
    assert len(faults) == 2 and "2 loggers crashed on it" in faults[0]


def test_a_start_has_the_time_of_its_own_spawn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also if the other process of the child exits before the report."""
    loggers, owner = Loggers(), cast(ProcessOwner, None)
    config = NodeConfig("a", "", WireSupervisor("root"), b"", logs=LogConfig("json"))
    manager = LoggerManager(Reactor(), config, cast(Spawner, loggers), print)
    loggers.sent.append([])
    manager.process_spawned(ChildProcess(0, "", "", WireChild("logger", kind="logger"), owner))
    spec = WireChild("web", "program", command=("web",))
    old, new = (ChildProcess(serial, "", "web", spec, owner) for serial in (1, 2))
    for process in (old, new):
        for fd in manager.output_pipes(process):
            os.close(fd)
        with monkeypatch.context() as patch:
            patch.setattr(time, "time", lambda at=float(process.serial): at)
            manager.process_spawned(process)
        process.os_pid = process.serial
    manager.process_exited(old)
    manager.log(ChildStarted("web", 9.0, new.os_pid))
    manager.close()
    assert loggers.times == [2.0]
