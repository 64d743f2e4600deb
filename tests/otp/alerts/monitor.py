"""A monitor on loopback that records pings, and answers as it is told."""

from __future__ import annotations

import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from otp.testing import eventually

SECRET = "5e3c1a77-token"


class Monitor:
    """With `drips`, it sends its answer byte by byte, and never finishes."""

    def __init__(self) -> None:
        self.pings: list[str] = []
        self.status = 200
        self.body = b"OK"
        self.drips = False
        self._closed = threading.Event()
        monitor = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                monitor.pings.append(self.path)
                with suppress(OSError):
                    while monitor.drips and not monitor._closed.wait(0.01):
                        self.wfile.write(b"H")
                    self.send_response(monitor.status)
                    self.send_header("Location", "/login")
                    self.end_headers()
                    self.wfile.write(monitor.body)

            def log_message(self, *arguments: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}/{SECRET}"

    def wait_for_pings(self, count: int = 1) -> None:
        """Waits for this many further pings."""
        wanted = len(self.pings) + count
        eventually(lambda: len(self.pings) >= wanted, within=60 + count)

    def __enter__(self) -> Monitor:
        threading.Thread(target=self._server.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self._closed.set()
        self._server.shutdown()
        self._server.server_close()
