"""Acts on each change of an election once, in order, until the election is over.

A file has the changes that are done. One program uses it at a time.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from ballot.follow.site_client import OVER, SiteClient, Unavailable
from ballot.report.names import printable
from ballot.web.base.api_types import HistoryChange
from otp.core.system.file_systems import lock_file
from otp.core.system.files import PUBLIC, replacing

RETRY_SECONDS_FIRST, RETRY_SECONDS_MAX = 1.0, 600.0
FORMAT = 1
SAVE_SECONDS = 10.0
"""The pause before another try, for example after a full disk."""


class StateError(Exception):
    """The file cannot be used; the message says why."""


class _Content(msgspec.Struct, frozen=True):
    format: int
    key: str
    last: str
    done: tuple[str, ...]


class StateFile:
    """Saves which changes have been handled, and where the next connection resumes."""

    def __init__(self, path: Path, key: str) -> None:
        """Reads the file, if there is one. Raises StateError."""
        self._path, self._key = path, key
        self.last, self.done = "", dict[str, None]()
        try:
            found = msgspec.json.decode(path.read_bytes(), type=_Content)
        except FileNotFoundError:
            return
        except OSError as error:
            raise StateError(f"{path}: {error.strerror}") from None
        except (msgspec.DecodeError, RecursionError) as error:
            next_ = "delete it, and all changes will be delivered again with the same ids"
            raise StateError(f"{path} is damaged ({error}): {next_}") from None
        if (found.format, found.key) != (FORMAT, key):
            raise StateError(
                f"{path} belongs to {found.key}, format {found.format}; choose another file with "
                "--state"
            )
        self.last, self.done = found.last, dict.fromkeys(found.done)

    def add(self, id: str) -> None:
        """Notes a change that is done."""
        self.done[id] = None

    def repeat_last(self) -> None:
        """Lets the last change come again."""
        if self.done:
            self.done.popitem()
            self.last = ""

    def save(self, last: str, sleep: Callable[[float], None]) -> None:
        """Replaces the file in one step. Tries again until it is on the disk."""
        self.last = last
        content = _Content(FORMAT, self._key, last, tuple(self.done))
        while True:
            try:
                replace_file(self._path, msgspec.json.encode(content))
                return
            except OSError as error:
                say(f"{self._path}: {error.strerror}; retrying in {SAVE_SECONDS:g} s")
                sleep(SAVE_SECONDS)


def replace_file(path: Path, content: bytes) -> None:
    """Writes a file beside the old one, and renames it: nobody reads half a file."""
    new = path.with_name(f".{path.name}.new")
    with replacing(path, mode=PUBLIC, temporary=str(new)) as file:
        file.write(content)


@contextmanager
def opened(path: Path, key: str) -> Iterator[StateFile]:
    """Opens a state file for this program only. Raises StateError."""
    try:
        name = path.with_name(f".{path.name}.lock")
        lock = os.open(name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise StateError(f"{path}: {error.strerror}") from None
    with open(lock, "rb"):
        try:
            lock_file(lock, name)
        except BlockingIOError:
            text = "another `ballot follow` is using this file; give each one its own --state"
            raise StateError(f"{path}: {text}") from None
        yield StateFile(path, key)


Act = Callable[[HistoryChange], str]
"""Acts on a change. Returns what was wrong, or nothing."""


def follow(
    sites: SiteClient, state: StateFile, act: Act, *, sleep: Callable[[float], None] = time.sleep
) -> None:
    """Acts on each change once. After a crash, the last one can come again."""
    may_be_over = bool(state.done)
    for last, change in sites.changes(state.last):
        if change is not None:
            if change.id not in state.done:
                say(change.text)
                _until_done(change, act, sleep)
                state.add(change.id)
            state.save(last, sleep)
            may_be_over = change.kind in OVER
        if may_be_over and _is_over(sites, state, sleep):
            return


def _is_over(sites: SiteClient, state: StateFile, sleep: Callable[[float], None]) -> bool:
    while True:
        try:
            return sites.is_over(state.done)
        except Unavailable as error:
            say(f"{error}; retrying in {RETRY_SECONDS_FIRST:g} s")
            sleep(RETRY_SECONDS_FIRST)


def _until_done(change: HistoryChange, act: Act, sleep: Callable[[float], None]) -> None:
    pause = RETRY_SECONDS_FIRST
    while True:
        try:
            problem = act(change)
        except (Unavailable, OSError) as error:
            problem = str(error)
        if not problem:
            return
        say(f"{problem}; retrying in {pause:g} s")
        sleep(pause)
        pause = min(pause * 2, RETRY_SECONDS_MAX)


def say(text: str) -> None:
    """Tells people what happens. Standard output belongs to the commands."""
    text = printable(text)
    if sys.stderr.isatty():
        from otp.core.system.terminal import wrap_text

        text = wrap_text(text, sys.stderr)
    print(text, file=sys.stderr, flush=True)
