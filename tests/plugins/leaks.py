"""Fails a test that leaves its process with another limit, umask, time zone or locale.

Later tests would inherit the change, so their results would depend on the order of the tests.
"""

from __future__ import annotations

import locale
import os
import resource
import time
from collections.abc import Generator
from contextlib import suppress
from typing import Any

import pytest

LIMITS = {name: kind for name, kind in vars(resource).items() if name.startswith("RLIMIT_")}
LIMITS.pop("RLIMIT_OFILE", None)  # another name of RLIMIT_NOFILE
VARIABLES = ("TZ", "LANG", "LANGUAGE", "LC_ALL", "LC_COLLATE", "LC_CTYPE", "LC_MESSAGES", "LC_TIME")


def read_umask() -> int:
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


def read_settings() -> dict[str, Any]:
    settings: dict[str, Any] = {name: resource.getrlimit(kind) for name, kind in LIMITS.items()}
    settings |= {name: os.environ.get(name) for name in VARIABLES}
    settings["umask"] = f"{read_umask():03o}"
    settings["locale"] = locale.setlocale(locale.LC_ALL)
    # Python and the C library each remember a zone, even after TZ is restored.
    settings["time zone"] = (time.tzname, time.localtime(0).tm_gmtoff)
    return settings


def restore(settings: dict[str, Any]) -> None:
    for name, kind in LIMITS.items():
        with suppress(ValueError):  # only root can raise a hard limit again
            resource.setrlimit(kind, settings[name])

    for name in VARIABLES:
        if settings[name] is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = settings[name]

    os.umask(int(settings["umask"], 8))
    locale.setlocale(locale.LC_ALL, settings["locale"])
    time.tzset()


class Leaks:
    def __init__(self) -> None:
        self._expected = read_settings()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self) -> Generator[None]:
        try:
            yield
        finally:
            self._check()

    def _check(self) -> None:
        found = read_settings()
        if found == self._expected:
            return

        changes = [
            f"{name} from {before} to {found[name]}"
            for name, before in self._expected.items()
            if found[name] != before
        ]
        restore(self._expected)  # so that only this test fails
        self._expected = read_settings()
        pytest.fail(
            f"this test, its fixtures or an import changed {', and '.join(changes)}; "
            "restore that within the test, as tests/support/process_settings.py does",
            pytrace=False,
        )


def pytest_configure(config: pytest.Config) -> None:
    # The product raises the soft limit to the hard one. In containers, both are often equal.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft - 1, hard))
    config.pluginmanager.register(Leaks())
