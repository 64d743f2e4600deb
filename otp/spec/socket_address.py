"""Parses a child's `socket` option: HOST:PORT, or the path of a Unix socket."""

from __future__ import annotations

import os
import re

from otp.core import text

PATH_BYTES_MAX = 106
"""The kernel allows 107, and the node may add one for a second name of the file."""

_URL = re.compile(r"(unix|tcp|https?|fd):")
_HALF = re.compile(r"(localhost|[0-9.]*)(\{replica\})?|@.*")
"""A host without a port, a port without a host, or the name of an abstract socket."""


def is_path(address: str) -> bool:
    """Returns whether a value is meant as the path of a Unix socket."""
    if _URL.match(address) or _HALF.fullmatch(address):
        return False
    return "/" in address or ":" not in address


def absolute(address: str) -> str:
    """Returns an address for the node, which has another working directory."""
    return os.path.abspath(address) if is_path(address) else address


def parse(address: str) -> tuple[str, int] | str:
    """Returns the numeric host and the port, or the absolute path. Raises ValueError."""
    if not is_path(address):
        if _URL.match(address) or not re.search(r".:[0-9]+$", address):
            raise ValueError("is neither HOST:PORT nor a path: use 127.0.0.1:8000 or run/web.sock")
        try:
            target = text.parse_tcp(address)
        except ValueError as error:  # without the advice for probes
            raise ValueError(str(error).partition(";")[0]) from None
        return target.addresses[0], target.port
    if address.endswith("/"):
        raise ValueError("is a folder: add the name of a file, such as web.sock")
    path = os.path.abspath(address)
    if (size := len(os.fsencode(path))) > PATH_BYTES_MAX:
        limit = f"a Unix socket allows at most {PATH_BYTES_MAX}"
        raise ValueError(
            f"is {size} bytes long as an absolute path, but {limit}: use a shorter one"
        )
    return path
