"""Each client of ballot reaches a host whose first addresses are dead, before its time is up."""

import asyncio
import time
from email.headerregistry import Address

import pytest

from ballot.cluster import node, site_answer
from ballot.follow.site_client import SiteClient
from ballot.office.mail.smtp import Connection, MailServer
from otp.core.network import tcp
from tests.support.addresses import HOST, SECONDS_MAX, behind_dead_addresses


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(tcp, "HEAD_START_SECONDS", 0.01)
    begun_at = time.monotonic()
    with behind_dead_addresses(monkeypatch) as server:
        yield server
    assert time.monotonic() - begun_at < SECONDS_MAX, "the silent address has used up the limit"


def test_ballot_follow(server, monkeypatch):
    monkeypatch.setattr("ballot.follow.site_client.CONNECT_SECONDS_MAX", 0.2)
    client = SiteClient([f"http://{HOST}:{server.port}/elections/lake/board"], report=print)
    assert client.text("/any") == b"OK"


def test_another_site(server):
    assert asyncio.run(site_answer.fetch(f"http://{HOST}:{server.port}")) == (200, b"OK", True)


def test_another_node(server, monkeypatch):
    monkeypatch.setattr(node, "ANSWER_SECONDS_MAX", SECONDS_MAX)
    assert node.node_answers(f"{HOST}:{server.port}", None)


def test_the_mail_server_also_after_a_closed_connection(server):
    async def open_twice():
        sender = Address(addr_spec="vote@lake.example")
        connection = Connection(MailServer(host="localhost", port=server.port, sender=sender))
        for _ in range(2):
            await connection.open()
            connection.close()

    server.greeting = b"220 ready\r\n"
    asyncio.run(open_twice())
    assert server.connections == 2
