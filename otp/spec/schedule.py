"""Computes a child's start times from its `schedule`: cron(5) fields, or a word such as @daily.

A job at 02:30 runs once when clocks are changed, as with cron.
"""

from __future__ import annotations

import io
import os
import struct
import time
from contextlib import suppress
from datetime import datetime, timedelta, tzinfo
from functools import lru_cache

from otp.core.text import did_you_mean, format_value

WORDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
LOCAL_TIME = "/etc/localtime"
"""The time zone of the machine, as for cron and `date`."""


@lru_cache(maxsize=1024)
def next_run(schedule: str, timezone: str, minute: int) -> int:
    """Returns the first minute after `minute` at which the schedule is due.

    Minutes count from the epoch. `timezone` "" is that of the machine. Raises ValueError if the
    schedule or the time zone is invalid, or if no such time exists, such as February 30.
    """
    from cronsim import CronSim, CronSimError  # most nodes have no schedule

    after = datetime.fromtimestamp(minute * 60, _zone(timezone))
    fields = WORDS.get(schedule.strip().lower(), schedule)
    if len(fields.split()) != 5:
        words = ", ".join(WORDS)
        raise ValueError(
            f"{format_value(schedule)} is not a valid schedule: use minute, hour, day of the "
            f"month, month and day of the week, such as '30 2 * * *', or one of {words}"
        )
    try:
        # In the hour that comes twice, CronSim also names times of its first pass.
        run = next(run for run in CronSim(fields, after) if run.timestamp() > minute * 60)
    except (CronSimError, StopIteration) as error:
        reason = str(error) or "there is no such date"
        raise ValueError(f"{format_value(schedule)} is not a valid schedule: {reason}") from None
    return int(run.timestamp()) // 60


@lru_cache(maxsize=1)
def utc_offsets(minute: int) -> tuple[int, ...]:
    """Returns the minutes by which the machine's zone is ahead of UTC, in January and in July.

    `minute` gives the year, and makes it read the zone again. It is empty if that fails.
    """
    year = time.gmtime(minute * 60).tm_year
    with suppress(ValueError):
        offsets = [_zone("").utcoffset(datetime(year, month, 1)) for month in (1, 7)]
        return tuple(offset // timedelta(minutes=1) for offset in offsets if offset is not None)
    return ()


@lru_cache(maxsize=1024)
def is_shifted(schedule: str, minutes: int) -> bool:
    """Returns whether a schedule is due at other moments in a time zone that differs by `minutes`.

    "*/5 * * * *" never is, and "@hourly" only by a part of an hour.
    """
    return any(
        next_run(schedule, "", start + minutes) != next_run(schedule, "", start) + minutes
        for start in range(0, 7 * 24 * 60, 60)  # each hour of a week
    )


def _zone(name: str) -> tzinfo:
    """Returns the time zone with this name, or that of the machine. Raises ValueError."""
    import zoneinfo

    given = name or os.environ.get("TZ", "").removeprefix(":") or LOCAL_TIME
    try:
        if name or not given.startswith("/"):
            return zoneinfo.ZoneInfo(given)
        with open(given, "rb") as file:
            return zoneinfo.ZoneInfo.from_file(file)
    except FileNotFoundError:
        return zoneinfo.ZoneInfo("UTC")
    except OSError, ValueError, zoneinfo.ZoneInfoNotFoundError:
        if not name:
            with suppress(ValueError):
                return _rule(given)
        known = zoneinfo.available_timezones()
        hint = did_you_mean(given, sorted(known)) or (
            "; use a name such as Europe/Berlin" if known else "; install the package tzdata"
        )
        raise ValueError(f"there is no time zone {format_value(given)}{hint}") from None


def _rule(text: str) -> tzinfo:
    """Returns the time zone of a rule as in `TZ`: see tzset(3). Raises ValueError.

    Python reads such rules only at the end of a zone file, so this makes one without any changes.
    """
    import zoneinfo

    utc = struct.pack(">5s15x6llbb4s", b"TZif2", 0, 0, 0, 0, 1, 4, 0, 0, 0, b"UTC")
    return zoneinfo.ZoneInfo.from_file(io.BytesIO(b"%b%b\n%b\n" % (utc, utc, text.encode())))
