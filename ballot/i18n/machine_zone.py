"""The time zone of this machine."""

from __future__ import annotations

import os
from contextlib import suppress

from ballot.i18n.local_time import BadTime, zone_of


def machine_zone() -> str:
    """Returns the IANA name of this machine's time zone, or UTC if it has none."""
    names = [os.environ.get("TZ", "").removeprefix(":")]
    names.append(os.path.realpath("/etc/localtime").partition("/zoneinfo/")[2])
    for name in filter(None, names):
        with suppress(BadTime):
            return zone_of(name).key
    return "UTC"
