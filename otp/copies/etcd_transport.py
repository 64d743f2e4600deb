"""The HTTP connections to etcd: their addresses, certificates and timeouts."""

from __future__ import annotations

import socket
import time
from typing import Any

from requests import PreparedRequest, ReadTimeout, Response
from requests.adapters import HTTPAdapter
from urllib3 import HTTPConnectionPool, HTTPSConnectionPool
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import ConnectTimeoutError, NewConnectionError
from urllib3.util import create_urllib3_context

from otp.copies.store_timeout import StoreTimeout
from otp.core.network import tcp
from otp.core.network.client_tls import verify_like_curl
from otp.mailroom.network.peers import set_tcp_options


class _Connection(HTTPConnection):
    def _new_conn(self) -> socket.socket:
        """Sends keepalives: a router may forget a watch, or a connection that waits in the pool."""
        sock = self._open_socket()
        set_tcp_options(sock)
        return sock

    def _open_socket(self) -> socket.socket:
        """Raises the errors of urllib3, with its words."""
        if not isinstance(self.timeout, int | float):  # without a limit, each address gets its turn
            return super()._new_conn()

        try:
            # Unlike `host`, it keeps the final dot of a full name.
            return tcp.connect(self._dns_host, self.port, self.timeout)
        except TimeoutError as error:
            text = f"Connection to {self.host} timed out. (connect timeout={self.timeout})"
            raise ConnectTimeoutError(self, text) from error
        except (OSError, UnicodeError) as error:
            text = f"Failed to establish a new connection: {error}"
            raise NewConnectionError(self, text) from error


class _TlsConnection(HTTPSConnection, _Connection):
    def connect(self) -> None:
        # A shared context would go on trusting an authority that was removed from the file.
        self.ssl_context = create_urllib3_context()
        verify_like_curl(self.ssl_context)
        super().connect()


class _Pool(HTTPConnectionPool):
    ConnectionCls = _Connection


class _TlsPool(HTTPSConnectionPool):
    ConnectionCls = _TlsConnection


class EtcdAdapter(HTTPAdapter):
    """Replaces the fixed wait for each reply by `timeout`, and tells it what transactions need."""

    def __init__(self, timeout: StoreTimeout | None) -> None:
        super().__init__()
        self.poolmanager.pool_classes_by_scheme = {"http": _Pool, "https": _TlsPool}
        self._timeout = timeout

    def send(self, request: PreparedRequest, *args: Any, **options: Any) -> Response:
        if self._timeout is None:
            return super().send(request, *args, **options)

        connect_seconds, _ = options["timeout"]
        sent_at = time.monotonic()
        options["timeout"] = (connect_seconds, round(self._timeout.seconds_from(sent_at), 4))
        if not request.path_url.endswith("/txn"):  # a member answers other requests alone
            return super().send(request, *args, **options)

        try:
            response = super().send(request, *args, **options)
        except ReadTimeout:
            self._timeout.expired(sent_at, time.monotonic())
            raise
        self._timeout.replied(time.monotonic() - sent_at)
        return response
