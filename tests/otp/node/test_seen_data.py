"""A node that cannot save which data it has seen."""

import errno

import pytest

from otp.core.loop.reactor import Reactor
from otp.core.protocol.frames import NodeConfig
from otp.core.requests import SeeData
from otp.core.system import folder_writes
from otp.core.tree import DurableConfig, WireSupervisor
from otp.node.monitoring.seen_data import SeenData
from otp.supervisor.state_file import StateFile
from otp.supervisor.state_writer import StateWriter


@pytest.mark.parametrize("has_failed_before", [False, True])
@pytest.mark.parametrize("protect", [False, True])
def test_a_read_only_root_is_reported_only_without_protect(
    protect, has_failed_before, monkeypatch, tmp_path
):
    def refuse(*_):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path))
    monkeypatch.setattr(StateFile, "write", refuse)
    monkeypatch.setattr(folder_writes, "_failed", {})
    accounts = WireSupervisor("accounts", durable=DurableConfig("data", 1, 1.0, protect=protect))
    tree = WireSupervisor("shop", (accounts,))
    config = NodeConfig("a", run_dir="", root=tree, authkey=b"", remembers_data=True)
    reactor = Reactor()
    writer = StateWriter(reactor)
    problems = []

    if has_failed_before:
        StateFile.of("stopped", config, writer).save(["web"], lambda error: None)
    seen = SeenData(config, writer, problems.append, {"accounts": accounts}.get)
    assert seen.see(SeeData("accounts/records", "abc", None)) == 0
    writer.submit("last", lambda: None, lambda error: reactor.stop())
    reactor.run()

    assert len(problems) == (0 if protect else 1)
    assert (str(tmp_path) in folder_writes.problems()) == (has_failed_before or not protect)
