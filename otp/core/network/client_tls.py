"""TLS to the servers of others: a monitor, a mail server, a site or etcd.

The same certificates must work on every Python, but the defaults of `ssl` and urllib3 change with
Python 3.13. Import this module only if TLS is used: `ssl` is large.
"""

from __future__ import annotations

import ssl
from http.client import HTTPConnection, HTTPSConnection

from otp.core.network.tcp import by_any_address


def verify_like_curl(context: ssl.SSLContext) -> None:
    """Sets the two checks of certificates whose defaults depend on Python's version."""
    # The strict check refuses an authority without a key usage, as `openssl req -x509` makes it.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # An intermediate authority that the user trusts needs no root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN


def client_context() -> ssl.SSLContext:
    """Returns a context that checks host names, and trusts the authorities of this machine."""
    context = ssl.create_default_context()  # noqa: TID251
    verify_like_curl(context)
    return context


def https_connection(host: str, *, timeout: float) -> HTTPSConnection:
    """Returns a connection with a `client_context`. `host` may end with a port."""
    context = client_context()
    # `http.client` sets these only in a context of its own.
    context.set_alpn_protocols(["http/1.1"])
    context.post_handshake_auth = True
    return by_any_address(HTTPSConnection(host, timeout=timeout, context=context))


def http_connection(host: str, *, timeout: float) -> HTTPConnection:
    """Like `https_connection`, for a server without TLS."""
    return by_any_address(HTTPConnection(host, timeout=timeout))
