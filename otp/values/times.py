"""Encodes times as text, since a msgpack timestamp has no offset, zone or `fold`.

The text is ISO 8601 with optional suffixes: `2027-10-31T02:30:00+01:00[Europe/Berlin][fold=1]`.
"""

from __future__ import annotations

import re
import sys
from datetime import UTC, datetime, time, timezone

from otp.values.errors import SerializationError, name_of

_TEXT = (
    r"(?a)(?P<iso>(\d{4}-\d\d-\d\d[T ])?\d\d:\d\d[\d:.]*(Z|[+-][\d:.]+)?)"
    r"(\[(?P<zone>[\w+/-]{1,100})\]|\[name=(?P<name>[^\]]*)\])?(?P<fold>\[fold=1\])?"
)


def needs_text(value: datetime | time) -> bool:
    """Whether the encoding of msgspec would lose something."""
    zone = value.tzinfo
    if zone is None or zone is UTC or value.fold:
        return bool(value.fold)
    return not _is_fixed(value) or (type(value) is datetime and bool(value.utcoffset()))


def _is_fixed(value: datetime | time) -> bool:
    """pydantic has its own class for offsets, whose objects equal those of `timezone`."""
    offset = value.utcoffset()
    return offset is not None and value.tzinfo == timezone(offset)


def _key_of(value: datetime | time) -> str | None:
    is_zone = type(value.tzinfo) is getattr(sys.modules.get("zoneinfo"), "ZoneInfo", None)
    return getattr(value.tzinfo, "key", None) if is_zone else None


def to_text(value: datetime | time) -> str:
    """Returns the encoding of a time. Raises SerializationError."""
    text = value.isoformat()
    zone = value.tzinfo
    if key := _key_of(value):
        text += f"[{key}]"
    elif type(zone) is timezone:
        if value.tzname() != timezone(zone.utcoffset(None)).tzname(None):
            text += f"[name={value.tzname()}]"
    elif zone is not None and not _is_fixed(value):
        raise SerializationError(
            f"its time zone ({name_of(type(zone))}) is neither a named ZoneInfo nor a `timezone`",
            'use one of these, as in `.astimezone(ZoneInfo("Europe/Berlin"))`',
        )
    return f"{text}[fold=1]" if value.fold else text


def from_text(cls: type[datetime | time], text: str) -> datetime | time | str:
    """Reads a time. Leaves any other text for msgspec or pydantic to judge. Raises ValueError."""
    if not (match := re.fullmatch(_TEXT, text)):
        return text
    value = cls.fromisoformat(match["iso"]).replace(fold=1 if match["fold"] else 0)
    offset = value.utcoffset()
    if match["name"] is not None and offset is not None:
        return value.replace(tzinfo=timezone(offset, match["name"]))
    if not match["zone"]:
        return value
    from zoneinfo import ZoneInfo  # few workers need it

    try:
        zone = ZoneInfo(match["zone"])
    except KeyError, ValueError, OSError:
        problem = f"the time zone {match['zone']!r} is unknown"
        raise ValueError(f"{problem}: check its name, or install tzdata") from None
    if isinstance(value, datetime) and match["iso"].endswith("Z"):
        return value.astimezone(zone)
    # The local time counts, as in a pickle: a state must stay readable after a zone's rules change.
    value = value.replace(tzinfo=zone)
    later = value.replace(fold=1)
    return later if value.utcoffset() != offset == later.utcoffset() else value


def same_time(sent: datetime | time, got: datetime | time, exactly: bool) -> bool:
    """Compares two times with their zones. `==` looks only at the instant."""
    # `fold` means nothing in UTC, and such a time is accepted even without an annotation.
    if sent.fold != got.fold and (exactly or got.tzinfo is not UTC):
        return False
    if sent.tzinfo is got.tzinfo:
        return sent == got
    same_zone = (_key_of(sent) or sent.tzinfo) == (_key_of(got) or got.tzinfo)
    return same_zone and sent.replace(tzinfo=None) == got.replace(tzinfo=None)
