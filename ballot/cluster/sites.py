"""Starts the web sites of an embedded cluster, beside elections that already run."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Mapping
from contextlib import suppress
from importlib.util import find_spec

import otp

GROUP = "sites"
"""The supervisor of the sites in supervisors.yaml."""
ATTEMPTS_AWAITED = 3
"""So many attempts to start a site are made before anybody is told that it does not start."""
PAUSE_SECONDS_FIRST, PAUSE_SECONDS_MAX = 0.5, 30.0
"""The pause between two attempts. It doubles each time."""


def installed() -> bool:
    """Returns whether the extra `web` is installed, without loading it."""
    needed = ("aiosmtplib", "cryptography", "jinja2", "litestar", "segno", "uvicorn")
    return all(find_spec(name) is not None for name in needed)


class Sites:
    """The sites with their addresses, by community.

    They start one after the other in a thread, so that elections do not wait. If one cannot start,
    the others run without it, and it is tried again as after a crash.
    """

    def __init__(self, addresses: Mapping[str, str]) -> None:
        self.urls = {name: f"http://{address}/" for name, address in addresses.items()}
        self.problems: dict[str, str] = {}
        """Why a site has not started yet."""
        self._tried, self._closed = threading.Event(), threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, host: otp.Node, tree: otp.Supervisor) -> None:
        """Starts the sites of this tree on the host of the cluster. Returns at once."""
        (group,) = (child for child in tree.children if child.id == GROUP)
        assert isinstance(group, otp.Supervisor)
        self._thread = threading.Thread(target=self._start, args=(host, group), name="sites")
        self._thread.start()

    def _start(self, host: otp.Node, group: otp.Supervisor) -> None:
        missing, pause = [*group.children], PAUSE_SECONDS_FIRST
        with host, suppress(otp.OtpError):  # the host has stopped
            for attempt in itertools.count(1):
                missing = [site for site in missing if not self._starts(host, site)]
                if attempt == ATTEMPTS_AWAITED:
                    self._tried.set()
                if not missing or self._closed.wait(pause):
                    break
                pause = min(2 * pause, PAUSE_SECONDS_MAX)
        self._tried.set()

    def _starts(self, host: otp.Node, site: otp.ChildSpec | otp.Supervisor) -> bool:
        try:
            host.start_child(GROUP, site)
        except (otp.SupervisorError, otp.SpecError) as error:
            self.problems[site.id] = str(error)
            return False
        self.problems.pop(site.id, None)
        return True

    def join(self) -> None:
        """Waits until each site has started or has failed a few times, or the host has stopped."""
        if self._thread is not None:
            self._tried.wait()

    def close(self) -> None:
        """Makes no further attempts. Call it after the host has stopped."""
        self._closed.set()
        if self._thread is not None:
            self._thread.join()
