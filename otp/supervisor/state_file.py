"""Saves small pieces of state, such as the stopped children, across restarts of a node.

Nodes without a name can belong to different projects, so each folder has files of its own. Such a
node also inherits the entries of the file without a folder, and those of the other releases of its
project. An inherited entry stays in its file until a node removes it, since other nodes may inherit
it too.
"""

from __future__ import annotations

import errno
import glob
import os
import time
import zlib
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, TypeVar
from urllib.parse import quote

import msgspec

from otp.core.protocol.frames import NodeConfig
from otp.core.system.files import make_folder, sync_name, write_file
from otp.releases.folders import are_releases
from otp.supervisor.state_writer import Saved, StateWriter

T = TypeVar("T", list[str], dict[str, int])
UNNAMED = "local"
"""Stands for the name of a node that has none, or only that of its folder."""
LOCK_SECONDS_MAX = 10.0
"""How long a write waits for another node, which may be frozen. It then goes on without a lock."""
LOCK_PAUSE_SECONDS = 0.01
TEST_STATE_VARIABLE = "OTP_TEST_STATE"
"""The state folder of `otp_start`. OTP_RUNS_DIR would also hide other nodes from its children."""


class _OfFolder(msgspec.Struct):
    """The content of a state file that belongs to one project folder."""

    folder: str
    content: list[str] | dict[str, int]


def state_folder(environ: Mapping[str, str]) -> str:
    """Returns the folder of the state files, for a node with these variables."""
    if of_test := environ.get(TEST_STATE_VARIABLE):
        return of_test
    home = environ.get("HOME") or os.path.expanduser("~")
    states = environ.get("XDG_STATE_HOME") or os.path.join(home, ".local/state")
    of_systemd = environ.get("STATE_DIRECTORY", "").partition(":")[0]
    return environ.get("OTP_RUNS_DIR") or of_systemd or os.path.join(states, "otp")


def variable_of_state(environ: Mapping[str, str]) -> str:
    """Returns the name of the variable that decides where the state folder is."""
    return next(filter(environ.get, ("OTP_RUNS_DIR", "STATE_DIRECTORY")), "XDG_STATE_HOME")


def remedy_for(error: OSError) -> str:
    """Says what to do about a state file that could not be written."""
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return "free some space on that disk, and try again"
    if isinstance(error, TimeoutError) or error.errno == errno.EIO:
        return "check the disk, and try again"
    variable = variable_of_state(os.environ)
    return f"make that folder writable, or restart the node with another {variable}"


class StateFile:
    """Stores a list or a mapping in systemd's `StateDirectory=`, or in the user's state folder.

    Without a node, there is no file, and nothing outlives this object. With a `folder`, new entries
    count only for nodes of that folder, and of other releases beside it.
    """

    def __init__(
        self,
        kind: str,
        node: str = "",
        root: str = "",
        folder: str = "",
        writer: StateWriter | None = None,
    ) -> None:
        self._writer = writer
        place = state_folder(os.environ)
        stem = os.path.join(place, f"{kind}-{quote(node, safe='')}@{quote(root, safe='')}")
        self.path = f"{stem}.json" if node else ""
        self._own_path = ""
        self._folders: dict[str, str] = {}  # of this project, by the paths of their files
        self._known: dict[str, int] = {}  # the entries as this object last read or wrote them
        self._inherited: set[str] = set()  # the entries that were read from the file for all
        self.elsewhere: dict[str, list[str]] = {}
        """The entries that do not count here, by their folder. They are of the same root id."""
        if node and folder:
            self._find_files(stem, folder)

    def _find_files(self, stem: str, folder: str) -> None:
        for path in sorted(glob.glob(f"{glob.escape(stem)}@*.json")):
            if (found := _read(path, _OfFolder)) is None:
                continue
            is_own = os.path.realpath(found.folder) == os.path.realpath(folder)
            if is_own and not self._own_path:
                self._own_path = path
            if is_own or are_releases(found.folder, folder):
                self._folders[path] = found.folder
            else:
                self.elsewhere[found.folder] = [*found.content]
        if not self._own_path:
            self._own_path = f"{stem}@{zlib.crc32(os.fsencode(folder)):08x}.json"
            self._folders[self._own_path] = folder

    @classmethod
    def of(cls, kind: str, config: NodeConfig, writer: StateWriter | None) -> StateFile:
        """Returns the file of a node. Inside the node, it needs the `writer`."""
        if config.is_unnamed:
            return cls(kind, UNNAMED, config.root.id, config.folder, writer=writer)
        return cls(kind, config.name, config.root.id, writer=writer)

    def read(self, kind: type[T]) -> T:
        """Returns the content, or an empty one if there is none of this type.

        The values of a mapping are times: if releases disagree, the latest counts.
        """
        shared: T = _read(self.path, kind) or kind()
        self._inherited = {*shared}
        latest: dict[str, int] = {}
        for path in self._folders:
            for key, value in _entries_at(path, shared).items():
                latest[key] = max(value, latest.get(key, value))
        self._known = _entries(shared) | latest
        return _like(shared, {**self._known})

    def save(self, content: T, then: Saved, warns: bool = True) -> None:
        """Replaces the content through the writer, or at once if there is none."""
        if self._writer is not None:
            snapshot = content.copy()
            self._writer.submit(self.path, lambda: self.write(snapshot), then, warns)
            return
        try:
            self.write(content)
        except OSError as error:
            then(error)
        else:
            then(None)

    def write(self, content: T) -> None:
        """Replaces the content. An empty one removes the file. Blocks, and raises OSError."""
        if not self.path:
            return
        if content:
            make_folder(os.path.dirname(self.path), parents_mode=0o777)
        with _locked(self.path):
            if self._own_path:
                self._merge(content)
            else:
                _write(self.path, content)

    def _merge(self, content: T) -> None:
        """Applies only our own changes, since other nodes may have written to these files."""
        entries = _entries(content)
        removed = self._known.keys() - entries.keys()
        changed = dict(entries.items() - self._known.items())

        def updated(before: dict[str, int]) -> dict[str, int]:
            return {key: changed.get(key, before[key]) for key in before if key not in removed}

        shared = _entries(_read(self.path, type(content)) or [])
        inherited: dict[str, int] = {key: shared[key] for key in shared if key in self._inherited}
        files = {path: _entries_at(path, content) for path in self._folders}
        stored = {*inherited}.union(*files.values())
        for path, before in files.items():
            after = updated(before)
            if path == self._own_path:
                after |= {key: entries[key] for key in entries if key not in stored}
            if after != before:
                file = _OfFolder(self._folders[path], _like(content, after))
                _write(path, file if after else None)
        if (after := updated(inherited)) != inherited:
            others = {key: shared[key] for key in shared if key not in inherited}
            _write(self.path, _like(content, others | after))
        self._known = entries


@contextmanager
def _locked(path: str) -> Iterator[None]:
    """Lets nodes that share a state file take turns, if the file system has locks.

    While one waits for the disk, another would take its temporary file, or undo its change.
    """
    name = f"{path}.lock"
    deadline = time.monotonic() + LOCK_SECONDS_MAX
    lock = None
    with suppress(OSError):  # if the folder is the problem, the write reports it
        while (lock := _try_lock(name)) is None and time.monotonic() < deadline:
            time.sleep(LOCK_PAUSE_SECONDS)
    try:
        yield
    finally:
        if lock is not None:
            with suppress(OSError):
                os.unlink(name)
            os.close(lock)


def _try_lock(path: str) -> int | None:
    """Returns the descriptor of the locked file, or None if it is in use. Raises OSError."""
    import fcntl  # only here, since Windows imports this module too

    lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    with ExitStack() as cleanup, suppress(BlockingIOError, FileNotFoundError):
        cleanup.callback(os.close, lock)
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(lock), os.lstat(path)):  # the last holder removes the file
            cleanup.pop_all()
            return lock
    return None


def _entries_at[T: (list[str], dict[str, int])](path: str, model: T) -> dict[str, int]:
    """Returns the entries in the file of a folder, if its content has the type of `model`."""
    found = _read(path, _OfFolder)
    if found is None or type(found.content) is not type(model):
        return {}
    return _entries(found.content)


def _entries(content: list[str] | dict[str, int]) -> dict[str, int]:
    return dict.fromkeys(content, 0) if isinstance(content, list) else {**content}


def _like[T: (list[str], dict[str, int])](model: T, entries: dict[str, int]) -> T:
    return [*entries] if isinstance(model, list) else entries


def _read(path: str, kind: type[Any]) -> Any:
    with suppress(OSError, msgspec.DecodeError), open(path, "rb") as file:
        return msgspec.json.decode(file.read(), type=kind)
    return None


def _write(path: str, content: object) -> None:
    if not content:
        with suppress(FileNotFoundError):
            os.unlink(path)
            sync_name(path)
        return
    write_file(path, msgspec.json.encode(content))
