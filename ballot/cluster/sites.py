"""Starts the web sites of an embedded cluster, beside elections that already run."""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from importlib.util import find_spec

import otp

GROUP = "sites"
"""The supervisor of the sites in supervisors.yaml."""
RETRY_SECONDS_AWAITED = 10.0
"""Time for further attempts, before anybody is told that a site does not start."""
POLL_SECONDS = 0.2
"""Interval in which sites that have not started yet are looked at."""


def installed() -> bool:
    """Returns whether the extra `web` is installed, without loading it."""
    needed = ("aiosmtplib", "cryptography", "jinja2", "litestar", "segno", "uvicorn")
    return all(find_spec(name) is not None for name in needed)


class Sites:
    """The sites with their addresses, by community.

    Elections do not wait for them. If one cannot start, the others run without it, and their
    supervisor keeps trying. A thread only watches, to tell people what has happened.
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
        try:
            with host:
                host.start_child("/", group)  # returns after the first attempt of each site
                self._watch(host, {site.id for site in group.children})
        except otp.OtpError as error:
            self.problems = dict.fromkeys(self.urls, f"may not have started: {error}")
        finally:
            self._tried.set()

    def _watch(self, host: otp.Node, missing: set[str]) -> None:
        """Keeps `problems` up to date, until each site has started once."""
        deadline = time.monotonic() + RETRY_SECONDS_AWAITED
        while True:
            rows = {row.path.partition(f"/{GROUP}/")[2]: row for row in host.processes()}
            missing = {name for name in missing & rows.keys() if rows[name].status != "running"}
            self.problems = {
                name: f"has not started yet ({rows[name].last_exit}); it will be tried again"
                for name in missing
            }
            if time.monotonic() >= deadline:
                self._tried.set()
            if not missing or self._closed.wait(POLL_SECONDS):
                return

    def join(self) -> None:
        """Waits until each site has started or keeps failing, or the host has stopped."""
        if self._thread is not None:
            self._tried.wait()

    def close(self) -> None:
        """Stops watching. Call it after the host has stopped."""
        self._closed.set()
        if self._thread is not None:
            self._thread.join()
