"""Chooses the children that get the code on disk in a reload without `--new-code`."""

from __future__ import annotations

import pickletools
from collections.abc import Sequence
from functools import cache

from otp.releases.definitions import is_only_on_disk
from otp.releases.table import Release
from otp.spec.diff import Add, AnyChange
from otp.supervisor.releases.manager import ReleaseManager
from otp.updates.deploy_plan import address_of, leaves


def lacking_code(releases: ReleaseManager, changes: Sequence[AnyChange]) -> set[str]:
    """Returns the addresses of the added children whose release lacks their module or class."""

    @cache  # many children may have the same class
    def lacks(release: Release, start: str) -> bool:
        module, _, attribute = start.partition(":")
        # The payload names no class, or one of our own, which no release has to supply.
        if not module or module.partition(".")[0] == "otp":
            return False
        return is_only_on_disk(release.code, module, attribute)

    addresses = set()
    for change in changes:
        if not isinstance(change, Add):
            continue
        address = address_of(change)
        for spec in leaves(change.spec):
            release = releases.release_for(spec, address)
            if release is not None and lacks(release, _start_of(spec.payload)):
                addresses.add(address)
    return addresses


def _start_of(payload: bytes) -> str:
    """Returns "module:Class" for a worker's payload, or "". Unpickling would import the app.

    The payload begins with that text, or with the module and the name of a class.
    """
    texts = (value for _, value, _ in pickletools.genops(payload) if isinstance(value, str))
    try:
        first = next(texts)
        return first if ":" in first else f"{first}:{next(texts)}"
    except StopIteration, ValueError:
        return ""
