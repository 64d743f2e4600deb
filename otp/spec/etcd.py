"""The options for etcd, which holds the records of replicated logs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Final
from urllib.parse import urlsplit

import msgspec

from otp.core.text import normalise
from otp.spec import rules

PORT: Final = 2379
LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})

_ENDPOINTS = rules.rule(
    "a list of URLs, such as ['https://a:2379']",
    lambda v: rules.is_list(v) and all(map(rules.is_text, v)),
    {"type": "array", "items": {"type": "string"}, "minItems": 1},
)


class EtcdOptions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The connection to etcd: the field `etcd` of `cluster` or of a durable child.

    - `endpoints`: one URL for each etcd member, such as `https://etcd-1.example.com:2379`. At least
      one is required. The first member is used whenever it works, so list the nearest one first.
    - `prefix`: the prefix of all keys in etcd. Clusters that share etcd need different prefixes.
    - `ca`: a PEM file with the certificate authority that signed the members' certificates.
    - `cert`: a PEM file with the client certificate that this node presents to etcd.
    - `key`: a PEM file with the private key for `cert`.
    - `insecure`: allow `http` endpoints on other machines. Anyone on the network can then change
      the records.
    - `connect_timeout`: how many seconds to wait for a connection to one member.
    - `request_timeout`: how many seconds to wait for a reply from one member. With the default
      value, the wait grows while etcd is slow. Any other value is a fixed limit.
    """

    endpoints: Annotated[tuple[str, ...], _ENDPOINTS] = ()
    prefix: str = "otp"
    ca: str = ""
    cert: str = ""
    key: str = ""
    insecure: bool = False
    connect_timeout: Annotated[float, rules.PERIOD] = 1.0
    request_timeout: Annotated[float, rules.PERIOD] = 2.0

    def __post_init__(self) -> None:
        normalise(self, durations=("connect_timeout", "request_timeout"), sequences=("endpoints",))
        for name in ("ca", "cert", "key"):
            if hasattr(path := getattr(self, name), "__fspath__"):
                msgspec.structs.force_setattr(self, name, str(path))

    def problems(self) -> Iterator[str]:
        """Yields why these options cannot work. Each field must have its type."""
        if not self.endpoints:
            yield "endpoints: list at least one etcd member, such as http://HOST:2379"
        for endpoint in self.endpoints:
            try:
                scheme, host, _ = split_endpoint(endpoint)
            except ValueError as error:
                yield str(error)
                continue
            if scheme == "http" and host not in LOOPBACK and not self.insecure:
                yield (
                    f"endpoint {endpoint}: http is not encrypted; use https with ca, cert and key, "
                    "or set `insecure: true`"
                )
        if bool(self.cert) != bool(self.key):
            yield "cert and key: a certificate needs its key, so set both or neither"
        if not self.prefix.strip("/"):
            yield "prefix: must not be empty"
        if min(self.connect_timeout, self.request_timeout) <= 0:
            yield "connect_timeout and request_timeout must be more than 0 seconds"


rules.take_rules(EtcdOptions)


def split_endpoint(endpoint: str) -> tuple[str, str, int]:
    """Returns scheme, host and port. Raises `ValueError`."""
    if "@" in endpoint:  # the message must not repeat the password
        raise ValueError(
            f"the endpoint {endpoint.rpartition('@')[2]!r} has a user or password, which is not "
            "supported; remove it, and use ca, cert and key"
        )
    try:
        url = urlsplit(endpoint)
        port = url.port or PORT
    except ValueError:
        url, port = urlsplit(""), PORT
    if url.scheme not in ("http", "https") or not url.hostname or url.path.strip("/"):
        raise ValueError(f"endpoint {endpoint!r}: expected https://HOST:PORT or http://HOST:PORT")
    return url.scheme, url.hostname, port
