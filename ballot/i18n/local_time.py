"""Times as people write them, such as "2027-01-31 18:00", in a time zone with an IANA name."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from ballot.election.phrases import Phrase, later

MINUTE = "%Y-%m-%d %H:%M"
ANYWHERE_ON_EARTH = "AoE"
OFFSET_HOURS = range(-12, 15)
"""The offsets from UTC that have an IANA name. Its sign is reversed: UTC-12 is Etc/GMT+12."""

_OFFSET = re.compile(r"(?:UTC|GMT)(?P<hours>[+-][0-9]{1,2}?)(?:[:.]?(?P<minutes>[0-9]{2}))?")
_OFFSET_NAME = re.compile(r"(?:posix/|right/)?Etc/GMT([+-][1-9][0-9]?)")


class BadTime(ValueError):
    """A text is not a valid time or time zone."""


def zone_of(name: str) -> ZoneInfo:
    """Returns the time zone with an IANA name. Raises BadTime."""
    try:
        return ZoneInfo(name)
    except ValueError, OSError, KeyError:  # ZoneInfoNotFoundError is a KeyError
        problem = later("unknown time zone {name}; expected one like Europe/Berlin")
        raise BadTime(Phrase(problem, name=repr(name[:80]))) from None


def zone_name(typed: str) -> str:
    """Returns the IANA name for such a name, AoE, or an offset such as UTC-12. Raises BadTime.

    Do not use it for the variable TZ, in which UTC-12 is twelve hours ahead of UTC.
    """
    try:
        return zone_of(typed).key
    except BadTime:
        text = "".join(typed.upper().split()).replace("\N{MINUS SIGN}", "-")
        offset = _OFFSET.fullmatch("UTC-12" if text == ANYWHERE_ON_EARTH.upper() else text)
        if offset is None:
            raise
    hours = int(offset["hours"])
    if hours not in OFFSET_HOURS or int(offset["minutes"] or 0):
        problem = later(
            "the offset {name} is not a whole number of hours from UTC-12 to UTC+14; enter the "
            "time zone of a city instead, such as Asia/Kolkata"
        )
        raise BadTime(Phrase(problem, name=repr(typed[:80])))
    return zone_of(f"Etc/GMT{-hours:+}" if hours else "Etc/GMT").key


def zone_label(name: str) -> str:
    """Returns an IANA name for display. Etc/GMT+12 becomes its true offset, UTC-12:00."""
    offset = _OFFSET_NAME.fullmatch(name)
    if offset and (hours := -int(offset[1])) in OFFSET_HOURS:
        return f"UTC{hours:+03}:00"
    return name


def time_ms(text: str, time_zone: str, *, only_once: bool = False) -> int:
    """Returns a time such as "2027-01-31 18:00" in milliseconds since 1970. Raises BadTime.

    When clocks go back, an hour comes twice, and its first one counts. With `only_once`, a time in
    such an hour is a BadTime, too.
    """
    zone = zone_of(time_zone)
    try:
        local = datetime.strptime(text.strip().replace("T", " "), MINUTE).replace(tzinfo=zone)
        at, again = local.timestamp(), local.replace(fold=1).timestamp()
        exists = datetime.fromtimestamp(at, zone) == local
    except ValueError, OverflowError:
        problem = later("{text} is not a time; expected one like 2027-01-31 18:00")
        raise BadTime(Phrase(problem, text=repr(text[:80]))) from None
    if not exists:
        where = f"{local:{MINUTE}} does not exist in {time_zone}: the clocks change at that time"
        raise BadTime(f"{where}. {_other_times(local, int(again), int(at), zone)}")
    if only_once and again != at:
        where = f"{local:{MINUTE}} occurs twice in {time_zone}: the clocks go back at that time"
        raise BadTime(f"{where}. {_other_times(local, int(at), int(again), zone)}")
    return int(at * 1000)


def _other_times(local: datetime, before: int, after: int, zone: ZoneInfo) -> str:
    """Says which times near `local` exist once. Clocks change between two moments, in seconds."""
    offset = datetime.fromtimestamp(before, zone).utcoffset()
    while after - before > 1:
        middle = (before + after) // 2
        if datetime.fromtimestamp(middle, zone).utcoffset() == offset:
            before = middle
        else:
            after = middle
    change = datetime.fromtimestamp(after, UTC)
    new = datetime.fromtimestamp(after, zone).utcoffset()
    ends = sorted(change.replace(tzinfo=None) + each for each in (offset, new) if each is not None)
    first, last = (
        f"{end:%H:%M}" if end.date() == local.date() else f"{end:{MINUTE}}" for end in ends
    )
    return f"Enter a time before {first}, or {last} or later"


def time_text(ms: int, time_zone: str) -> str:
    """Returns a time as people write it, with its zone."""
    return f"{local_text(ms, time_zone)} ({zone_label(time_zone) or 'UTC'})"


def local_text(ms: int, time_zone: str) -> str:
    """Returns a date and time without the zone, for a page that names it once."""
    return f"{datetime.fromtimestamp(ms / 1000, zone_of(time_zone or 'UTC')):{MINUTE}}"


def time_of_day(at: int, zone: str) -> str:
    """Returns "18:00" where the page names the time zone, and "17:00 UTC" without one."""
    local, zone = moment(at, zone)
    return f"{local:%H:%M}{'' if zone else ' UTC'}"


def moment(at: int, zone: str) -> tuple[datetime, str]:
    """Returns a time on the clocks of a time zone, and the zone, or nothing if it is unknown."""
    try:
        return datetime.fromtimestamp(at / 1000, ZoneInfo(zone) if zone else UTC), zone
    except ZoneInfoNotFoundError, ValueError:
        return datetime.fromtimestamp(at / 1000, UTC), ""
