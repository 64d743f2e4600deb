"""Parses and formats durations, sizes and addresses, and formats values for error messages."""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

import msgspec

ID_CHARS_MAX = 200
"""The limit for ids and names, since paths of nested children contain them."""
KEY_DISPLAY_CHARS = 200
"""Longer keys are shortened in logs and in the list of processes."""
SHOWN_CHARS_MAX = 60
GUESS_CHARS_MAX = 60  # to compare longer words takes too long
INT_BITS_MAX = 256  # Python raises an error for the text of huge numbers
_KINDS = {"NoneType": "nothing", "dict": "a mapping", "list": "a list", "tuple": "a list"}


def format_value(value: Any) -> str:
    """The value as in the source, cut if it is long; for a list, a mapping etc. only its type."""
    kind = type(value).__name__
    if isinstance(value, str):
        cut = "..." if len(value) > SHOWN_CHARS_MAX else ""
        return repr(value[:SHOWN_CHARS_MAX]) + cut
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int) and value.bit_length() > INT_BITS_MAX:
        return "a huge number"
    return repr(value) if isinstance(value, int | float) else _KINDS.get(kind, f"a {kind}")


def is_token(value: Any, forbidden: str) -> bool:
    """Whether a value is printable text without spaces and without the `forbidden` characters."""
    if not isinstance(value, str) or not 0 < len(value) <= ID_CHARS_MAX:
        return False
    return value.isprintable() and not any(c in forbidden or c.isspace() for c in value)


def is_id(value: Any) -> bool:
    """Whether a value can be the id of a child or the name of a node."""
    return is_token(value, "/@:<>")


DOTTED_CHARS_MAX = 300


def is_dotted(name: str) -> bool:
    """Returns whether this has the form of a module's name, such as "shop.boot"."""
    return len(name) <= DOTTED_CHARS_MAX and all(part.isidentifier() for part in name.split("."))


def is_import_path(value: object) -> bool:
    """Returns whether this is text of the form "package.module:attribute"."""
    parts = value.split(":") if isinstance(value, str) else []
    return len(parts) == 2 and all(map(is_dotted, parts))


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Returns "; did you mean 'x'?" for the end of an error message, or "" if no word is close."""
    if len(word) > GUESS_CHARS_MAX:
        return ""
    import difflib  # no worker needs it until there is an error to explain

    near = difflib.get_close_matches(word, list(known), n=1)
    return f"; did you mean {near[0]!r}?" if near else ""


def without_colours(text: str) -> str:
    """Returns a text without its ANSI colours."""
    return re.sub(r"\033\[[0-9;]*m", "", text)


_WITHOUT_WIDTH = "\u200c\u200d"


def width_of(text: str) -> int:
    """Returns how many columns a text takes. Its only control characters may be colours."""
    text = without_colours(text)
    if text.isascii():
        return len(text)
    import unicodedata  # no worker needs it

    visible = [char for char in text if not (unicodedata.combining(char) or char in _WITHOUT_WIDTH)]
    return len(visible) + sum(unicodedata.east_asian_width(char) in "WF" for char in visible)


def aligned(
    rows: Sequence[Sequence[str]], right: Container[int] = (), gap: str = "  "
) -> list[str]:
    """Returns the lines of a table. `right` has the columns that are aligned to the right."""
    widths = [max(map(width_of, column)) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        cells = []
        for column, cell in enumerate(row):
            padding = " " * (widths[column] - width_of(cell))
            cells.append(padding + cell if column in right else cell + padding)
        lines.append(gap.join(cells).rstrip())
    return lines


INFINITY = "infinity"
"""The word for "no limit" in a tree."""

_UNITS = {"": 1, "K": 1024, "M": 1024**2, "G": 1024**3, "T": 1024**4}
_SIZE = re.compile(r"([0-9]{1,18}(?:\.[0-9]{1,6})?)([KMGT]?)")


def parse_size(text: str) -> int:
    """Converts "512M", "64K", "1.5G" or "1024" to bytes (K is 1024). Raises ValueError."""
    match = _SIZE.fullmatch(text)
    if not match:
        raise ValueError(
            f"{text!r} is not a size: use a number of bytes, or a value such as 64K, 512M or 1.5G"
        )
    return int(float(match[1]) * _UNITS[match[2]])


def format_size(size: int) -> str:
    """Converts bytes to rounded text such as "613M"."""
    for unit in ("T", "G", "M", "K"):
        if size >= _UNITS[unit]:
            return f"{size / _UNITS[unit]:.4g}{unit}"
    return str(size)


def short_size(size: int) -> str:
    """Converts bytes to at most five characters: "512B", "64K", "12.3M", "1.2G"."""
    amount = float(size)
    for unit in ("B", "K", "M", "G"):
        if amount < 1000:
            places = 1 if amount < 99.95 and unit not in "BK" else 0
            return f"{amount:.{places}f}{unit}"
        amount /= 1024
    return f"{amount:.1f}T"


def convert_size(value: object) -> object:
    """Converts a size in text to bytes. Returns other values unchanged, for a rule to report."""
    if isinstance(value, str) and _SIZE.fullmatch(value):
        return parse_size(value)
    return value


PORT_MAX = 65_535
_EXAMPLE = "127.0.0.1:6390"


LOCALHOST = ("127.0.0.1", "::1")
"""The addresses of `localhost` by RFC 6761. A server may listen on only one of them."""


class Target(NamedTuple):
    """The target of a probe; `path` and `authority` (the Host header) are for http."""

    host: str
    port: int
    path: str = ""
    authority: str = ""

    @property
    def addresses(self) -> tuple[str, ...]:
        """The numeric addresses of the host, in the order in which to try them."""
        return LOCALHOST if self.host == "localhost" else (self.host,)


def split_host_port(text: str) -> tuple[str, int]:
    """Splits "host:port"; an IPv6 address has brackets: "[::1]:7000". Raises ValueError."""
    host, _, port = text.rpartition(":")
    if not (host and port.isascii() and port.isdigit() and int(port[:9]) <= PORT_MAX):
        raise ValueError(f"is not of the form host:port, such as {_EXAMPLE}")
    return (host[1:-1] if host.startswith("[") and host.endswith("]") else host), int(port)


def parse_tcp(text: str) -> Target:
    """Reads "127.0.0.1:6390", "localhost:80" or "[::1]:80". Raises ValueError."""
    host, port = split_host_port(text)
    if port == 0:
        raise ValueError(f"is not of the form host:port, such as {_EXAMPLE}")
    return Target(_host(host), port)


def parse_http(text: str) -> Target:
    """Reads "http://127.0.0.1:8000/health". Raises ValueError."""
    scheme, separator, rest = text.partition("://")
    if scheme == "https" and separator:
        raise ValueError("is not supported: use http, or exec: [curl, --fail, ...]")
    if scheme != "http" or not separator:
        raise ValueError("is not of the form http://127.0.0.1:8000/health")
    authority, slash, path = rest.partition("/")
    if not (rest.isascii() and rest.isprintable()) or " " in rest or "#" in rest:
        raise ValueError(
            "has characters that are not allowed in a URL: encode them, such as %20 for a space"
        )
    if "?" in authority:
        raise ValueError("needs a / before the ?")
    port_given = authority.rpartition("]")[2].count(":") > 0
    host, port, *_ = parse_tcp(authority if port_given else f"{authority}:80")
    return Target(host, port, slash + path or "/", authority)


def _host(text: str) -> str:
    import ipaddress

    if text == "localhost":
        return text
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        raise ValueError(
            f"has the host {text[:60]!r}: use a numeric address or localhost, since a DNS lookup "
            "could block the node; for other hosts use exec"
        ) from None


_INT_MAX = 2**53  # a float cannot hold larger numbers exactly
_SECONDS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
_DURATION = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,12})?)(ms|s|m|h|d)?")


def parse_duration(text: str) -> float:
    """Converts "5s", "200ms", "1.5m", "1h", "2d" or "5" to seconds. Raises ValueError."""
    match = _DURATION.fullmatch(text)
    if not match:
        raise ValueError(
            f"{text!r} is not a duration: use a number of seconds, or a value such as "
            "200ms, 5s, 1m or 1h"
        )
    return float(match[1]) * _SECONDS[match[2] or "s"]


def normalise(
    spec: msgspec.Struct, *, durations: Sequence[str] = (), sequences: Sequence[str] = ()
) -> None:
    """Converts fields of a new Struct: durations in text to seconds, lists to tuples.

    Leaves other values unchanged, for a rule to report.
    """
    for field in durations:
        msgspec.structs.force_setattr(spec, field, _as_seconds(getattr(spec, field)))
    for field in sequences:
        if isinstance(value := getattr(spec, field), list):
            msgspec.structs.force_setattr(spec, field, tuple(value))


def _as_seconds(value: Any) -> Any:
    if isinstance(value, str) and _DURATION.fullmatch(value):
        return parse_duration(value)
    return float(value) if type(value) is int and abs(value) < _INT_MAX else value


TEXT_CHARS_MAX = 200
"""Longer reasons of an exit are cut; `otp events` shows them in full."""


_ORDINARY = frozenset(
    "\u00a0\u1680\u202f\u205f\u3000\u00ad\u200c\u200d" + "".join(map(chr, range(0x2000, 0x200B)))
)
"""Spaces and joiners that French, Japanese or Persian text needs, but `str.isprintable` rejects."""
_INVISIBLE = frozenset("\u061c\u200e\u200f\u200b\u2060\ufeff")
"""Marks in ordinary Hebrew, Arabic or Thai text. It reads well without them, but not with "?"."""


def _is_harmless(char: str) -> bool:
    return char.isprintable() or char in _ORDINARY


def without_controls(text: str) -> str:
    """Replaces each control character by "?". Text in any language stays readable."""
    if text.isprintable():
        return text
    return "".join([c if _is_harmless(c) else "?" for c in text if c not in _INVISIBLE])


def escape_controls(text: str) -> str:
    """Writes each control character as Python does in a string."""
    if text.isprintable():
        return text
    return "".join([c if _is_harmless(c) else repr(c)[1:-1] for c in text])


def json_for_terminal(line: str) -> str:
    """Escapes the control characters that JSON allows in its strings. The value stays the same."""
    if line.isprintable():
        return line
    import json  # no worker needs it

    # Only between two values can JSON have a raw tab or carriage return.
    spaced = line.replace("\t", " ").replace("\r", " ")
    return "".join([c if _is_harmless(c) else json.dumps(c)[1:-1] for c in spaced])


def shell_word(word: str) -> str:
    """Quotes a path or a name for a suggested command, if a shell would change it.

    `shlex.quote` would also quote letters beyond ASCII, which no shell treats specially.
    """
    if re.fullmatch(r"[\w@%+=:,./\x80-\U0010ffff-]+", word):
        return word
    return "'" + word.replace("'", "'\\''") + "'"


def one_line(text: str, chars_max: int | None = TEXT_CHARS_MAX) -> str:
    """Makes text from outside safe for a terminal: one line, no control characters."""
    printable = without_controls(" ".join(text.split()))
    if chars_max is None or len(printable) <= chars_max:
        return printable
    return printable[: chars_max - 3] + "..."


def is_web_url(text: str) -> bool:
    """Returns whether text is an HTTP or HTTPS URL in ASCII, without a user name."""
    return bool(re.fullmatch(r"https?://[\w.:\[\]-]+([/?][!-~]*)?", text, re.ASCII))


def without_urls(text: str) -> str:
    """Replaces each HTTP or HTTPS URL, since it may be a secret."""
    return re.sub(r"https?://\S+", "URL", text)


def utc_minute(at: float) -> str:
    """Returns seconds since 1970 as a text such as "2027-01-15 08:00 UTC"."""
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M} UTC"
