"""The headers of a call, and their limits (pure)."""

from __future__ import annotations

from typing import Any

HEADERS = "otp.headers"
"""The key of the headers inside `DEFAULTS`, so they are forwarded and saved with the call."""
HEADERS_BYTES_MAX = 32 << 10
"""All names and values together. OpenTelemetry's largest baggage and trace state fit."""

Headers = dict[str, str]


class Arguments(dict[str, Any]):
    """Received arguments. The headers are no item, so neither a method nor a digest sees them."""

    headers: Headers | None = None


def checked(headers: object) -> Headers:
    """Returns a copy with plain strings. Raises ValueError, whose text never shows a value."""
    if not isinstance(headers, dict):
        raise ValueError(f"the headers are of type {type(headers).__name__}; use a dictionary")
    plain = {}
    size = 0
    for name, value in headers.items():
        if not isinstance(name, str):
            raise ValueError(f"a header's name is of type {type(name).__name__}; use a string")
        if not isinstance(value, str):
            raise ValueError(f"the header {name!r} is of type {type(value).__name__}; use a string")
        size += len(name.encode()) + len(value.encode())
        if size > HEADERS_BYTES_MAX:
            raise ValueError(
                f"the headers exceed {HEADERS_BYTES_MAX} bytes; pass large values as arguments"
            )
        plain[str.__str__(name)] = str.__str__(value)  # msgspec refuses most subclasses
    return plain
