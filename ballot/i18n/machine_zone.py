"""The time zone of this machine."""

from __future__ import annotations

import os
from contextlib import suppress

from ballot.i18n.local_time import BadTime, zone_of


def machine_zone() -> str:
    """Returns the IANA name of this machine's time zone, or UTC if it has none."""
    with suppress(BadTime):  # tzlocal ignores some names in TZ, such as GMT and EST5EDT
        return zone_of(os.environ.get("TZ", "").removeprefix(":")).key

    from tzlocal import get_localzone_name  # slow to load

    with suppress(BadTime, KeyError):  # a KeyError if the system's files contradict each other
        return zone_of(get_localzone_name() or "UTC").key
    return "UTC"
