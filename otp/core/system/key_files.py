"""Reads the files with a node's authkey and certificates."""

from __future__ import annotations

import os
import stat

from otp.core.errors import StartError
from otp.core.frames import TlsPem
from otp.core.system.typed_paths import absolute

FILE_BYTES_MAX = 1024 * 1024
"""The largest size of an authkey or a certificate that is read."""


def read_tls_files(cert: str, key: str, ca: str) -> TlsPem:
    """Raises StartError, which names the file."""
    paths = tuple(absolute(os.fspath(path)) for path in (cert, key, ca))
    if not all(map(str.isprintable, paths)):  # a node stores only UTF-8
        paths = ()
    return TlsPem(_read_pem(cert), _read_pem(key, secret=True), _read_pem(ca), paths)


def _read_pem(path: str, *, secret: bool = False) -> bytes:
    data = read_key_file(path, secret=secret)
    if b"-----BEGIN " not in data:
        raise StartError(who=path, reason="it is not a PEM file (-----BEGIN ..)")
    return data


def read_key_file(path: str, *, secret: bool) -> bytes:
    """Raises StartError, also if other users can read a `secret` file."""
    try:
        with open(path, "rb") as file:
            status = os.fstat(file.fileno())
            data = file.read(FILE_BYTES_MAX)
    except OSError as error:
        raise StartError(who=path, reason=error.strerror) from error
    if secret and stat.S_IMODE(status.st_mode) & 0o077:
        raise StartError(who=path, reason="other users can read it; run chmod 600 on it")
    return data
