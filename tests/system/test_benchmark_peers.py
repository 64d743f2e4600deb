"""The sandbox and the guards of `benchmarks.peers`. No test here loads a peer."""

from __future__ import annotations

import os
import runpy
import socket
from pathlib import Path

import psutil
import pytest

from benchmarks import __main__ as everything
from benchmarks import report
from benchmarks.peers import __main__ as peers
from benchmarks.peers import comparison, isolation, sandbox
from benchmarks.peers.isolation import NotIsolated


def load_systems() -> None:
    runpy.run_path(str(sandbox.ROOT / "benchmarks/peers/systems/__init__.py"))


@pytest.mark.parametrize("flaw", ["eth0", isolation.RAY_CLUSTER_FILE, *isolation.SWITCHES])
def test_systems_load_only_with_every_defence(flaw, tmp_path, monkeypatch) -> None:
    interfaces = [(1, "lo")]
    monkeypatch.setattr(socket, "if_nameindex", lambda: interfaces)
    for name, value in isolation.quiet_environment(tmp_path).items():
        monkeypatch.setenv(name, value)
    load_systems()
    if flaw == "eth0":
        interfaces.append((2, flaw))
    elif flaw in isolation.SWITCHES:
        monkeypatch.delenv(flaw)
    else:
        (tmp_path / flaw).unlink()
    with pytest.raises(NotIsolated, match=flaw):
        load_systems()


@pytest.mark.parametrize(("ipv4", "ipv6"), [(3, 0), (0, 3)])
def test_a_blocked_attempt_fails_the_run(ipv4, ipv6, tmp_path) -> None:
    (tmp_path / "snmp").write_text(f"Ip: OutRequests OutNoRoutes\nIp: 70 {ipv4}\n")
    (tmp_path / "snmp6").write_text(f"Ip6OutRequests\t9\nIp6OutNoRoutes\t{ipv6}\n")
    with pytest.raises(NotIsolated, match=" 3 attempts"):
        isolation.require_no_attempts(tmp_path)


@pytest.mark.parametrize("cause", ["No such file", "not permitted"])
def test_nothing_runs_without_a_namespace(cause, tmp_path, monkeypatch) -> None:
    if cause == "not permitted":
        (tmp_path / "unshare").write_text(f"#!/bin/sh\necho {cause} >&2\nexit 1\n")
        (tmp_path / "unshare").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NotIsolated, match=cause), sandbox.sandbox("otp_actors", tmp_path):
        pass


def test_no_peer_is_part_of_a_quick_run_or_of_make_bench(monkeypatch) -> None:
    monkeypatch.setattr(report, "_notes", [])
    monkeypatch.setattr(peers, "LOAD_S", 0)
    assert [*peers.Part("any", comparison.ACTOR_SYSTEMS, quick=True).modules] == ["otp"]
    assert "peers" not in everything.BENCHMARKS


def test_the_application_names_a_missing_database(monkeypatch) -> None:
    monkeypatch.setattr(report, "_missing", [])
    monkeypatch.setenv("PATH", "")
    assert peers.measure_application(quick=False) == ({}, [])
    assert "PostgreSQL's initdb" in report.line("peers", {})


def test_each_peer_has_its_own_guard_and_lost_rows_are_shown() -> None:
    times = {"otp": 1.0, "Ray": 2.0, "xoscar": 2.0, "multiprocessing.managers": 0.5}
    assert [row.ok for row in comparison.rows({"call_time": times})] == [False, True, None]


@pytest.mark.long
def test_a_sandbox_has_only_loopback_and_leaves_no_process(tmp_path, monkeypatch) -> None:
    try:
        sandbox.require_namespaces()
    except NotIsolated as error:
        pytest.skip(str(error))
    monkeypatch.setenv("A_SECRET", "1")
    before = {*psutil.Process().children()}
    with sandbox.sandbox("otp_actors", tmp_path) as box:
        assert box.measure("kill")["time"] > 0
        assert box.measure("medium_array")["cpu"] > 0
        (outermost,) = {*psutil.Process().children()} - before
        inside = outermost.children(recursive=True)
        first = Path(f"/proc/{inside[0].pid}")
        assert os.readlink(first / "ns/net") != os.readlink("/proc/self/ns/net")
        devices = (first / "net/dev").read_text().splitlines()[2:]
        assert [line.split()[0] for line in devices] == ["lo:"]
        assert "A_SECRET" not in inside[0].environ()
    assert [process for process in inside if process.is_running()] == []
