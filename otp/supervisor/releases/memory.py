"""Remembers a node's earlier release folders, and whose migrations may run.

Without a release link there is no file, so a restart forgets both.
"""

from __future__ import annotations

import os
import shlex
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal

from msgspec.structs import replace

from otp.releases.remembered import NO_OWNER, Folder, History, Unusable
from otp.releases.table import Release
from otp.supervisor.releases.file import ReleaseFile
from otp.supervisor.state_file import remedy_for

NO_HISTORY = "there is no earlier release to go back to"

Migrations = Literal["as usual", "none", "all"]
"""Which migrations an update wants. A rollback and `--no-migrate` want none, `--migrate` all."""


class ReleaseMemory:
    """Changes only in the node's event loop. Any thread may call `save`."""

    def __init__(self, first: Release, file: ReleaseFile | None) -> None:
        self.file = file
        key = self._key(first)
        self._history = History(Folder(key, self._owner_of(key)))
        self._next: History | None = None  # the history once the link has moved
        self._passed: dict[str, str] = {}  # the release that each migration last passed for
        self.wanted: Migrations = "as usual"
        """Set by the deploy or rollback that is running."""
        self._why_empty = "without release folders, a node forgets its deploys when it restarts"
        if file is not None:
            self._load(file)
        self._saved = self._histories()
        self._saving = threading.Lock()

    def _load(self, file: ReleaseFile) -> None:
        self._why_empty = f"no earlier folder is remembered in {file.path}"
        try:
            found = file.load()
        except Unusable as error:
            self._why_empty = str(error)
            return
        # The link may have moved since the node's code was read.
        if found is not None and found.current.path == self._history.current.path:
            self._history = found

    def _key(self, release: Release) -> str:
        """Releases in one folder have the same migrations. In place, each has its own."""
        return release.code.name if self.file is None else release.code.folder

    def _owner_of(self, folder: str) -> int:
        return NO_OWNER if self.file is None else self.file.owner_of(folder)

    # ------------------------------------------------------------ earlier folders

    def previous(self) -> str:
        """Returns the folder that ran before the current one. Raises Unusable."""
        if self.file is None:
            raise Unusable(f"{NO_HISTORY}: {self._why_empty}; deploy the old code instead")
        if folder := self._history.previous(self._owner_of, deploy_command):
            return folder
        advice = "use `otp deploy --no-migrate` with the old folder"
        raise Unusable(f"{NO_HISTORY}: {self._why_empty}; {advice}")

    def earlier(self) -> list[str]:
        """Returns the folder for a rollback, and then the usable ones before it."""
        previous = [folder.path for folder in self._history.earlier[-1:]]
        return [*previous, *self._history.further_back(self._owner_of)]

    def further_back(self) -> str:
        """Names the ways past a previous release that fails too, if there are any."""
        folders = self.earlier()[1:]
        if not folders:
            return ""
        commands = ", or further with ".join(f"`{deploy_command(one)}`" for one in folders)
        return f"if the previous release is broken too, go past it with {commands}"

    def hint(self) -> str:
        """Names the way back for a node that has failed, if there is one."""
        if self.file is not None:
            with suppress(Unusable):
                return offline_hint(self.previous(), self.file.link)
        return ""

    def prepare(self, new: Release, *, back: bool) -> None:
        """Announces a commit. Save this before the link moves, so that a kill loses nothing."""
        now = self._history
        if back:
            after = now.rolled_back(self._key(new), self._owner_of)
        else:
            after = now.deployed(self._key(new), self._owner_of)

        is_other = not self.is_current(new)
        migrated = now.migrated
        skipped = now.skipped
        if self.wanted == "none":
            # In place, most deploys run no migration, and the node has seen all that did.
            may_have_migrated = self.file is not None or now.current.path in self._passed.values()
            if is_other and may_have_migrated:
                migrated = migrated or now.current.path
            skipped = skipped or not back or bool(is_other and migrated)
        elif is_other:
            # The user has chosen this release for the data, even if its migration was stopped.
            migrated = ""
            skipped = False
        self._next = replace(after, migrated=migrated, skipped=skipped)
        if after.earlier:
            self._saved = ()  # the file may have been deleted, or written by another node

    def commit(self) -> None:
        """The link has moved as announced."""
        assert self._next is not None, "`prepare` comes first"
        if self._next.earlier and self.file is not None:
            self._why_empty = f"the oldest folder in {self.file.path} is running"
        self._history = self._next
        self._next = None
        if self.wanted == "none" and self.is_skipping:
            self._passed.clear()  # an earlier success must not end the skip

    def abandon(self) -> None:
        """The link stays where it is."""
        self._next = None

    # ------------------------------------------------------------ migrations

    def is_current(self, release: Release) -> bool:
        """Whether this release has the same migrations as the current one."""
        return self._key(release) == self._history.current.path

    @property
    def is_skipping(self) -> bool:
        """Whether the migrations of the current release only run on request."""
        return self._history.skips_migrations

    def skips(self, release: Release | None) -> bool:
        """Whether a migration that starts now without a request must not run.

        `release` is None for a step outside the release, which may as well create a folder.
        """
        if release is None:  # in place, that is true of every program, also of the real migration
            return self.wanted == "none" and self.file is None
        if self.wanted == "none":
            return True
        if self.is_current(release):
            return self.is_skipping and self.wanted != "all"

        # A deploy has announced this release, or else a child that is about to be removed has
        # kept its old code beyond the commit.
        key = self._key(release)
        is_earlier = any(folder.path == key for folder in self._history.earlier)
        return is_earlier and key != self._history.migrated

    def migration_begins(self, address: str, release: Release) -> None:
        """A deploy runs a migration. Even one that fails may change the data."""
        key = self._key(release)
        self._passed.pop(address, None)
        if not self.is_current(release):
            self._history = replace(self._history, migrated=key)
            # The two releases need not have their migrations at the same addresses.
            self._passed = {at: other for at, other in self._passed.items() if other == key}

    def migration_passed(self, address: str, release: Release) -> None:
        self._passed[address] = self._key(release)

    def settle(self, migrations: Sequence[str]) -> None:
        """Ends the skip once the migrations at all these addresses have passed."""
        current = self._history.current.path
        # A tree without migrations proves nothing: `otp run --only` may have left them out.
        if migrations and all(self._passed.get(at) == current for at in migrations):
            self._history = replace(self._history, migrated="", skipped=False)

    @property
    def migrated(self) -> str:
        """The short name of another release whose migrations may have changed the data, or ""."""
        if self._history.migrated == self._history.current.path:
            return ""
        return os.path.basename(self._history.migrated)

    # ------------------------------------------------------------ the file

    @property
    def is_saved(self) -> bool:
        return self.file is None or self._saved == self._histories()

    def _histories(self) -> tuple[History, ...]:
        upcoming = self._next  # first, since `commit` clears it last
        if upcoming is None or upcoming.current.path == self._history.current.path:
            return (self._history,)
        return self._history, upcoming

    def save(self) -> str:
        """Writes the latest state, so the order of threads does not matter. Returns the problem."""
        with self._saving:
            histories = self._histories()
            if self.file is None or histories == self._saved:
                return ""
            try:
                self.file.save(*histories)
            except OSError as error:
                self._saved = ()  # it may have either content
                return f"cannot write {self.file.path}: {error.strerror}; {remedy_for(error)}"
            self._saved = histories
            return ""


def offline_hint(folder: str, link: str = "") -> str:
    """Names the way back for a node that does not run."""
    command = shlex.join(["otp", "rollback", "--offline", *filter(None, [link])])
    return f"the previous release is {folder}; `{command}` goes back to it"


def deploy_command(folder: str) -> str:
    """Returns the command that takes a running node back to any folder."""
    return shlex.join(["otp", "deploy", "--no-migrate", folder])
