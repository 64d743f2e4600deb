"""Keeps the dashboard current by sending browsers only the changed lines of their page."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from difflib import SequenceMatcher
from itertools import count

import msgspec

FRESH_SECONDS = 0.5
"""Browsers that ask for the same page within this time share it."""
VERSIONS_MAX = 4
"""Versions of a page that are kept. A browser with an older one gets the whole page."""
PAGES_MAX = 20
"""Pages with versions: the last ones that somebody has asked for."""


class Change(msgspec.Struct, frozen=True, array_like=True):
    """An edit to a page: its lines replace `removed` lines, starting at line `at`."""

    at: int
    removed: int
    lines: Sequence[str]


class Update(msgspec.Struct, frozen=True):
    """The changes since the version that a browser has, the last lines first."""

    version: int
    changes: Sequence[Change]


class _Page(msgspec.Struct):
    """A cached page, with its recent versions and the updates from them."""

    text: str = ""
    made_at: float = float("-inf")
    is_making: bool = False
    versions: dict[int, list[str]] = {}
    updates: dict[int, bytes] = {}  # from earlier versions to the latest one


class LivePages:
    """A thread-safe cache of pages by name. Only one thread renders a page at a time."""

    def __init__(self) -> None:
        self._pages: dict[str, _Page] = {}
        self._numbers = count(time.time_ns() // 1_000_000)  # a new process knows no old version
        self._made = threading.Condition()

    def text(self, name: str, make: Callable[[], str]) -> str:
        """Returns a page. While a new one is made, others get the last one."""
        return self._fresh(name, make).text

    def update(self, name: str, make: Callable[[], str], version: int) -> bytes:
        """Returns an `Update` as JSON for a browser that has this version of a page.

        `make` returns the present page.
        """
        page = self._fresh(name, make)
        with self._made:
            latest = max(page.versions)
            before = version if version in page.versions else 0
            if before not in page.updates:
                found = changes(page.versions.get(before, []), page.versions[latest])
                page.updates[before] = msgspec.json.encode(Update(latest, found))
            return page.updates[before]

    def _fresh(self, name: str, make: Callable[[], str]) -> _Page:
        with self._made:
            page = self._pages.pop(name, None) or _Page()
            self._pages[name] = page  # now it is the latest
            if len(self._pages) > PAGES_MAX:
                del self._pages[next(iter(self._pages))]
            while page.is_making and not page.text:
                self._made.wait()
            if page.is_making or time.monotonic() - page.made_at <= FRESH_SECONDS:
                return page
            page.is_making = True
        text = page.text
        try:
            text = make()
        finally:
            with self._made:
                if text != page.text:
                    page.text = text
                    page.versions[next(self._numbers)] = text.split("\n")
                    page.updates.clear()
                    if len(page.versions) > VERSIONS_MAX:
                        del page.versions[min(page.versions)]
                page.made_at, page.is_making = time.monotonic(), False
                self._made.notify_all()
        return page


def changes(old: Sequence[str], new: Sequence[str]) -> list[Change]:
    """Returns how the new lines follow from the old ones, the last change first."""
    if not old:
        return [Change(0, 0, new)]
    if len(old) == len(new):  # almost always: no process has come or gone
        pairs = enumerate(zip(old, new, strict=True))
        found = [Change(at, 1, [after]) for at, (before, after) in pairs if before != after]
    else:
        steps = SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
        found = [Change(a, b - a, new[c:d]) for kind, a, b, c, d in steps if kind != "equal"]
    return found[::-1]
