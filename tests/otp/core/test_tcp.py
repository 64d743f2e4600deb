"""Each client of otp reaches a host whose first addresses are dead, before its time is up."""

import asyncio
import os
import subprocess
import sys
import time
from contextlib import closing

import pytest

from otp.alerts.channels import ping
from otp.copies import kubernetes_api
from otp.copies.coordination import open_records
from otp.copies.records import CoordinationError
from otp.core.network import tcp
from otp.core.tree import AlertConfig
from otp.spec.etcd import EtcdOptions
from otp.testing import eventually
from tests.support.addresses import (
    HOST,
    REFUSING,
    SECONDS_MAX,
    SILENT,
    behind_dead_addresses,
    resolve_to,
    silent_listener,
)
from tests.support.kubernetes_server import ApiServer
from tests.support.ports import free_ports


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(tcp, "HEAD_START_SECONDS", 0.01)
    monkeypatch.setenv("no_proxy", "*")
    begun_at = time.monotonic()
    with behind_dead_addresses(monkeypatch) as server:
        yield server
    assert time.monotonic() - begun_at < SECONDS_MAX, "the silent address has used up the limit"


def connect_async(*arguments):
    return asyncio.run(tcp.connect_async(*arguments))


@pytest.mark.parametrize("connect", [tcp.connect, connect_async])
def test_the_error_says_whether_an_address_was_silent_and_no_socket_stays(monkeypatch, connect):
    (port,) = free_ports(1)
    with silent_listener(port):
        before = len(os.listdir("/proc/self/fd"))
        resolve_to(monkeypatch, REFUSING, SILENT)
        with pytest.raises(TimeoutError):
            connect(HOST, port, 0.02)
        resolve_to(monkeypatch, REFUSING, "127.0.0.1")
        with pytest.raises(ConnectionRefusedError):
            connect(HOST, port, SECONDS_MAX)
        assert len(os.listdir("/proc/self/fd")) <= before


def test_each_of_many_addresses_gets_half_of_the_time_and_the_families_take_turns(monkeypatch):
    started = []
    (port,) = free_ports(1)
    start = tcp.Attempts._start

    def start_silent(attempts, address):
        started.append(address[0])
        start(attempts, (SILENT, port))

    monkeypatch.setattr(tcp.Attempts, "_start", start_silent)
    addresses = [(host, port) for host in ("::a", "::b", "::c", "a", "b")]
    with silent_listener(port), closing(tcp.Attempts(addresses, 1.0, now=0.0)) as attempts:
        while attempts.due < 0.5:
            assert attempts.advance(attempts.due) is None
        assert started == ["::a", "a", "::b", "b", "::c"]
        with pytest.raises(TimeoutError):
            attempts.advance(attempts.due)


@pytest.mark.long  # the kernel repeats an attempt after a second
def test_a_slow_first_address_can_still_win():
    (port,) = free_ports(1)
    addresses = [(SILENT, port), (REFUSING, port)]
    with silent_listener(port) as slow, closing(tcp.Attempts(addresses, 9, now=0)) as attempts:
        assert attempts.advance(0) is None
        assert attempts.advance(1) is None
        slow.accept()[0].close()
        sock, address = eventually(lambda: attempts.advance(2), within=SECONDS_MAX)
        sock.close()
    assert address == (SILENT, port)


def test_a_ping(server):
    assert ping(AlertConfig(f"http://{HOST}:{server.port}/check"), SECONDS_MAX) == ""


def test_a_ping_with_tls(server):
    ping(AlertConfig(f"https://{HOST}:{server.port}/check"), SECONDS_MAX)
    assert server.connections == 1


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_the_client_of_etcd(server, scheme):
    server.greeting = b"no HTTP and no TLS\r\n"
    options = EtcdOptions(
        endpoints=(f"{scheme}://{HOST}:{server.port}",), connect_timeout=SECONDS_MAX, insecure=True
    )
    with closing(open_records(options)) as records, pytest.raises(CoordinationError):
        records.read("a")
    assert server.connections == 2


def test_the_client_of_kubernetes(server, tmp_path, monkeypatch):
    ApiServer(tmp_path, port=0).certificate.rename(tmp_path / "ca.crt")
    (tmp_path / "token").write_text("token")
    (tmp_path / "namespace").write_text("shop")
    monkeypatch.setenv(kubernetes_api.ACCOUNT_VARIABLE, str(tmp_path))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", HOST)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.port))
    with pytest.raises(CoordinationError, match="SSL"):
        kubernetes_api.KubernetesObject("v1", "leases", "x", SECONDS_MAX).get()
    assert server.connections == 1


UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()

import socket
from otp.core.network import tcp

with socket.create_server(("127.0.0.1", 0)) as server:
    address = server.getsockname()
    tcp.connect(*address, 60).sendall(b"connected")
    print(server.accept()[0].recv(9).decode())
try:
    tcp.connect(*address, 60)
except ConnectionRefusedError:
    print("refused")
"""


@pytest.mark.long
def test_it_connects_after_gevent_has_removed_epoll():
    pytest.importorskip("gevent")
    output = subprocess.check_output([sys.executable, "-c", UNDER_GEVENT], text=True, timeout=120)
    assert output.split() == ["connected", "refused"]
