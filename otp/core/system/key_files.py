"""Reads the files with a node's authkey and certificates."""

from __future__ import annotations

import os
import stat

from otp.core.errors import StartError

FILE_BYTES_MAX = 1024 * 1024
"""The largest size of an authkey or a certificate that is read."""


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
