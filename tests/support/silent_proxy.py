"""A TCP proxy whose connections can go silent for ever, while new ones work.

Its kernel still acknowledges all data and keepalives, so TCP never reports the loss.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from socketserver import BaseRequestHandler, ThreadingTCPServer


@dataclass
class Flow:
    """One connection. `sent` has all bytes from its client, `lost` all that were dropped."""

    client: socket.socket
    sent: bytearray = field(default_factory=bytearray)
    lost: bytearray = field(default_factory=bytearray)
    is_silent: bool = False


class SilentProxy(ThreadingTCPServer):
    """Leads from `address` to a port of this machine."""

    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Forward)
        self.target = ("127.0.0.1", port)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.flows: list[Flow] = []

    def silence(self, sent: bytes = b"") -> int:
        """Silences the present connections whose client has sent this. Returns their number."""
        found = [flow for flow in self.flows if sent in flow.sent]
        for flow in found:
            flow.is_silent = True
        return len(found)

    def close_silent(self) -> None:
        """Ends the silent connections, which a client may still have in its pool."""
        for flow in self.flows:
            if flow.is_silent:
                _shut_down(flow.client)


class _Forward(BaseRequestHandler):
    def handle(self) -> None:
        flow = Flow(self.request)
        self.server.flows.append(flow)
        with suppress(OSError), socket.create_connection(self.server.target) as far:
            replies = threading.Thread(target=self._pass_replies, args=(flow, far), daemon=True)
            replies.start()
            with suppress(OSError):
                while data := flow.client.recv(2**16):
                    flow.sent += data
                    if flow.is_silent:
                        flow.lost += data
                    else:
                        far.sendall(data)
            _shut_down(far)
            replies.join()

    def _pass_replies(self, flow: Flow, far: socket.socket) -> None:
        with suppress(OSError):
            while data := far.recv(2**16):
                if flow.is_silent:
                    flow.lost += data
                else:
                    flow.client.sendall(data)
        if not flow.is_silent:
            _shut_down(flow.client)


def _shut_down(sock: socket.socket) -> None:
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


@contextmanager
def silent_proxy(port: int) -> Iterator[SilentProxy]:
    """Runs a proxy. The end of the block closes all its connections."""
    with SilentProxy(port) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
            for flow in proxy.flows:
                _shut_down(flow.client)
