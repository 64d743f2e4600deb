"""The kernel may choose the port of `--to` as the source of the relay's own connection."""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack, closing, suppress
from typing import Any
from unittest.mock import Mock

import pytest

from otp.cli.on_demand import relay
from otp.core.loop.reactor import Reactor
from tests.otp.programs import SECONDS_MAX
from tests.support.ports import free_ports


def unused_address() -> tuple[str, int]:
    """A port that is free for a server may still be in TIME_WAIT from an earlier test."""
    while True:
        address = ("127.0.0.1", free_ports(1)[0])
        with socket.socket() as sock, suppress(OSError):
            sock.bind(address)
            return address


def test_a_relay_does_not_take_itself_for_the_server(monkeypatch: pytest.MonkeyPatch) -> None:
    to = unused_address()
    attempts: list[socket.socket] = []

    class Unlucky(socket.socket):
        def connect_ex(self, address: Any) -> int:
            self.bind(address)  # this fails if the previous attempt has left its port in use
            attempts.append(self)
            return super().connect_ex(address)

    with ExitStack() as stack:
        reactor = stack.enter_context(closing(Reactor()))
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        stack.enter_context(socket.create_connection(listener.getsockname()))
        monkeypatch.setattr(socket, "socket", Unlucky)
        monkeypatch.setattr(relay, "open_pipes", list)
        server = Mock(wake=lambda: frozenset({1}))
        tested = relay.Relay(
            reactor, listener, server, [to], idle=60, timeout=60, connections_max=9
        )

        reactor.after(SECONDS_MAX, lambda: pytest.fail("it has not tried again"))
        while len(attempts) < 2:
            reactor.run_once()

        tested._close(*tested._clients)
        os.close(tested._answered)
