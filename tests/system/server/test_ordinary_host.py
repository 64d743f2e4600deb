"""`ballot serve` with the limits and the disks that an ordinary host has."""

from __future__ import annotations

import socket
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from itertools import repeat
from unittest.mock import AsyncMock
from urllib.request import urlopen

import pytest

pytest.importorskip("litestar")

from ballot.cli import command_line, console, status
from ballot.web.base.server import CONNECTIONS_MAX
from ballot.web.base.streams import READERS_MAX
from otp.testing import eventually
from tests.ballot.server.read_only_disk import on_read_only_disk
from tests.support.process_settings import open_files
from tests.system.elections.clusters import SECONDS_MAX
from tests.system.server.servers import Server

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("ordinary_host")]

STREAM = b"GET /api/events HTTP/1.1\r\nHost: localhost\r\n\r\n"


class LimitedServer(Server):
    """A server whose shell has run `ulimit` with these arguments."""

    def __init__(self, folder, limit: str) -> None:
        # The last command keeps the shell alive, as `Server.stop` expects.
        super().__init__(folder, before=("sh", "-c", f'ulimit {limit} && "$@"; exit $?', "sh"))


def check_limits(server: Server, streams: int, connections: int, surplus: int = 10) -> None:
    """Takes all streams, and more than all connections. A page must still be served."""
    with ExitStack() as stack:

        def connect() -> socket.socket:
            address = ("127.0.0.1", server.port)
            return stack.enter_context(socket.create_connection(address, SECONDS_MAX))

        for number in range(streams + 1):
            stream = connect()
            stream.sendall(STREAM)
            assert stream.recv(4096).split()[1] == (b"200" if number < streams else b"503")

        silent = [connect() for _ in range(connections - streams + surplus)]
        with urlopen(server.url, timeout=SECONDS_MAX) as page:
            assert page.status == 200
        assert silent[0].recv(1) == b""  # it has given its place to a newcomer

    assert "Too many open files" not in server.output()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with LimitedServer(tmp_path_factory.mktemp("host") / "votes", "-Sn 1024") as server:
        yield server


def test_the_published_limits_hold_with_a_soft_limit_of_1024_files(server):
    with open_files(2 * CONNECTIONS_MAX):
        check_limits(server, READERS_MAX, CONNECTIONS_MAX)

    assert "limit of open files" not in server.output()


@pytest.mark.very_long
def test_a_low_hard_limit_reduces_the_limits(tmp_path):
    with LimitedServer(tmp_path / "votes", "-n 400") as server:
        assert "only 300 connections and 250 event streams" in server.output()
        check_limits(server, 250, 300, surplus=500)


def test_a_monitor_can_ask_for_the_disk(server):
    def ask() -> bytes:
        with closing(HTTPConnection("127.0.0.1", server.port, timeout=SECONDS_MAX)) as connection:
            connection.request("GET", "/health/disk")
            return connection.getresponse().read()

    # The disk of a busy machine may really be too slow for a while.
    eventually(lambda: ask() == b"ok\n", within=SECONDS_MAX)


def test_a_folder_that_is_read_only_for_the_command_alone_is_no_bad_disk(server):
    def run(*words):
        return on_read_only_disk(server.run_dir, *words)

    # Here too, the disk of a busy machine may really be too slow for a while.
    eventually(lambda: run("status").returncode == 0, within=SECONDS_MAX)
    eventually(lambda: "read-only" not in run("open", "a/none").stderr, within=SECONDS_MAX)


@pytest.mark.parametrize("answer", [(503, b"", True), ConnectionRefusedError, TimeoutError])
def test_the_status_names_the_read_only_disk_of_a_running_server(
    server, monkeypatch, capsys, answer
):
    # Linux does not remount a disk as read-only while a server has files open for writing.
    monkeypatch.setattr(console, "is_server_read_only", lambda folder: True)
    monkeypatch.setattr(console, "fetch", AsyncMock(side_effect=repeat(answer)))

    assert command_line.main(["status", "--dir", str(server.run_dir)]) == 1
    error = capsys.readouterr().err
    assert "not running" not in error
    assert f"the disk that holds {server.run_dir} is read-only" in error


def test_the_status_has_the_answers_of_the_nodes_before_it_asks_a_site(server, monkeypatch):
    """On a busy machine, loading the HTTP client takes longer than a node may take to answer."""
    node_states, ask_site = status.node_states, AsyncMock(return_value=None)

    async def undisturbed(*arguments):
        states = await node_states(*arguments)
        ask_site.assert_not_called()
        return states

    monkeypatch.setattr(status, "node_states", undisturbed)
    monkeypatch.setattr(status, "site_version", ask_site)
    command_line.main(["status", "--dir", str(server.run_dir)])
    ask_site.assert_called_once()
