"""Keeps the keys of the secret votes that a single server holds alone.

Each key exists in two forms, so that a copy of the server's folder opens nothing, and yet no vote
depends on one disk or on one person:

- The working key is outside the folder (`key_folder`). With it, a vote survives a reboot and the
  loss of all links. It is deleted once the envelopes are open.
- The locks are in the officers' database, and so in backups: one for each officer's link (`locks`).
  An officer's visit restores a missing working key. They are deleted when the vote has ended.

What the site has noted about a vote stays in the folder's `KeyFile`, so a copy of the folder has
its own notes. That file also has the keys that earlier versions made. They are never moved.

The site, its process for officers and `ballot officer` all use these files at the same time, and
each may be killed. So every step only adds what is missing, and the next visit or poll repeats it.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Literal

from ballot.election.messages import credential_hash
from ballot.installation import Installation
from ballot.office.database import OfficeError, OfficeStore, office_file
from ballot.web.secret.key_file import KeyFile, KeyFileError, keys_file, new_key
from ballot.web.secret.key_folder import ADVICE, KeyFolder, place_problem
from ballot.web.secret.locks import link_key, locked, unlocked

KeyState = Literal["usable", "locked", "missing"]
"""`locked`: only an officer's link can restore it. `missing`: lost, deleted, or not made yet."""
SPENT = "spent"
"""A note that the working key was deleted on purpose. A visit just after a start must not restore
it, although the site has not read the vote yet."""


class ServerKeys:
    """The keys of the server in `folder`. Its methods raise KeyFileError.

    It opens the folder's `notes` and `store` when it needs them, unless it is given them.
    """

    def __init__(
        self,
        folder: Path,
        community: str,
        installation: Installation,
        *,
        notes: KeyFile | None = None,
        store: OfficeStore | None = None,
    ) -> None:
        self._folder = folder
        self._community = community
        self._installation = installation
        self._open_notes = notes
        self._open_store = store
        self._open_working: tuple[KeyFile, os.stat_result] | None = None
        key_dir = installation.key_dir
        self._place = KeyFolder(Path(key_dir), folder) if key_dir else None
        self._uses_locks = installation.alone or bool(key_dir)  # also after it has grown
        self.problem = ""
        """Why the last `admit` could not do all its work, or nothing."""

    def close(self) -> None:
        """Closes all files, also those that it was given."""
        working = self._open_working[0] if self._open_working else None
        for file in (self._open_notes, self._open_store, working):
            if file is not None:
                file.close()

    def state(self, election: str) -> KeyState:
        """Returns what is left of an election's key. A file that cannot be read proves no loss."""
        try:
            if self.file_with(election) is not None:
                return "usable"
        except KeyFileError:
            if not self._locks(election):
                raise
        return "locked" if self._locks(election) else "missing"

    def file_with(self, election: str) -> KeyFile | None:
        """Returns the file with an election's working key, or None."""
        if self._notes.has_key(election):
            return self._notes
        working = self._working()
        return working if working is not None and working.has_key(election) else None

    def elections(self) -> set[str]:
        """Returns the elections of which a key, a lock or a note is kept."""
        found = self._in_folder()
        with suppress(KeyFileError):  # the other files must still be cleaned up
            found.update(working.elections() if (working := self._working()) else ())
        return found

    def check(self) -> None:
        """Raises KeyFileError unless a new key can be saved."""
        self._writable()

    def make(self, election: str, *, is_named: bool) -> bytes:
        """Returns an election's key, which is new the first time. It and its locks are on disk.

        `is_named`: the log has its public key. Until then, a backup may have brought the locks of
        a key that the restored log never heard of, so they are all replaced.
        """
        file = self.file_with(election) or self._writable()
        key = file.first(election, "key", new_key)
        self._lock(election, key, keeps_old=is_named)
        return key

    def admit(self, token: str, is_opened: Callable[[str], bool]) -> list[str]:
        """Restores the working keys that a link unlocks, and locks all keys for all known links.

        Returns the elections that got their key back. The link need not be valid any more. It
        raises nothing, since officers must still reach their pages: see `problem`.
        """
        self.problem, restored = "", list[str]()
        with self._noting_problem():
            if (store := self._store) is None:
                return []
            hashed = credential_hash(token)
            with self._noting_problem():
                if store.link_keys().get(hashed) == b"":
                    store.save_link_key(hashed, link_key(token))
            # In a cluster, the folder's file has the keys of pairs, which must never be locked.
            of_pairs = () if self._installation.alone else self._notes.elections()
            for election in sorted(self.elections()):
                with self._noting_problem():
                    if election in of_pairs and not store.locks(election):
                        continue
                    if self._admit_to(election, token, needs_key=not is_opened(election)):
                        restored.append(election)
        return restored

    def _admit_to(self, election: str, token: str, *, needs_key: bool) -> bool:
        """Does the work of `admit` for one election. Returns whether its key was restored."""
        file = self.file_with(election)
        key = file.get(election, "key") if file else None
        is_restored = False
        if key is None and (lock := self._locks(election).get(credential_hash(token))):
            key = found = unlocked(lock, election, token)
            if found is not None and needs_key and self._notes.get(election, SPENT) is None:
                key = self._writable().first(election, "key", lambda: found)
                is_restored = True
        if key is not None:
            self._lock(election, key, keeps_old=True)
        return is_restored

    def delete_working_key(self, election: str) -> None:
        """Overwrites an election's working key. Its locks and notes stay."""
        if self._locks(election):  # the note also keeps it in `elections` until they are wiped
            self._notes.first(election, SPENT, bytes)
        while (file := self.file_with(election)) is not None:
            file.forget(election, "key")

    def need_again(self, election: str) -> None:
        """Lets a visit restore a deleted working key, since a recovery has undone the opening."""
        if self._notes.get(election, SPENT) is not None:
            self._notes.forget(election, SPENT)

    def forget(self, election: str) -> bool:
        """Deletes all about an election. Returns False if it must be called again."""
        self.delete_working_key(election)
        if (store := self._store) is not None:
            with _as_key_file_error():
                if not store.delete_locks(election):
                    return False
        self._notes.forget(election)
        return True

    def take_over(self, key_dir: Path) -> None:
        """Moves the working keys here from an earlier `key_dir`. A copied folder leaves them."""
        if self._place is None or key_dir.resolve() == Path(self._installation.key_dir).resolve():
            return
        earlier = KeyFolder(key_dir, self._folder)
        if not earlier.has_keys():
            return
        with self._as_folder_error():
            if (file := earlier.existing_file()) is None:
                return
            target = self._writable()
            if file.samefile(target.file):  # two mounts of one folder
                return
            with closing(KeyFile(file)) as source:
                for election in self._in_folder():
                    if (key := source.get(election, "key")) is None:
                        continue
                    if self._notes.get(election, SPENT) is None:
                        target.first(election, "key", partial(bytes, key))
                    if earlier.owns(file):
                        source.forget(election)

    def notes_on_others(self) -> list[str]:
        """Returns a sentence about each file of keys that an earlier server may have left."""
        if self._place is None:
            return []
        self._working()  # a copied folder gets its own subfolder first
        with self._as_folder_error():
            return [*self._place.notes_on_others(self._in_folder)]

    # ------------------------------------------------------------ the locks

    def _locks(self, election: str) -> dict[bytes, bytes]:
        with _as_key_file_error():
            return self._store.locks(election) if self._store else {}

    def _lock(self, election: str, key: bytes, *, keeps_old: bool) -> None:
        """Gives each current link a lock. Those of earlier links go, unless no other one exists."""
        if (store := self._store) is None:
            return

        def links() -> dict[bytes, bytes]:
            return {hashed: public for hashed, public in store.link_keys().items() if public}

        with _as_key_file_error():
            wanted = links()
            if keeps_old and (not wanted or wanted.keys() == store.locks(election).keys()):
                return
            with store.change():  # reads again: another process may have replaced a link
                if (wanted := links()) or not keeps_old:
                    locks = {each: locked(key, election, wanted[each]) for each in wanted}
                    store.replace_locks(election, locks)

    # ------------------------------------------------------------ the files

    @property
    def _notes(self) -> KeyFile:
        if self._open_notes is None:
            self._open_notes = KeyFile(keys_file(self._folder, self._community))
        return self._open_notes

    @property
    def _store(self) -> OfficeStore | None:
        """The officers' database, unless this site keeps no locks, or has no officers yet."""
        if not self._uses_locks:
            return None
        if self._open_store is None:
            with _as_key_file_error():
                if (file := office_file(self._folder, self._community)).exists():
                    self._open_store = OfficeStore(file)
        return self._open_store

    def _in_folder(self) -> set[str]:
        with _as_key_file_error():
            with_locks = self._store.locked_elections() if self._store else []
        return {*self._notes.elections(), *with_locks}

    def _working(self) -> KeyFile | None:
        """Returns the file outside the folder, if there is one."""
        if self._place is None:
            return None
        with self._as_folder_error():
            if (file := self._place.existing_file()) is None:
                return None
            if not self._place.owns(file):  # the folder was moved or copied
                file = self._place.claim(self._copy_keys)
            return self._opened(file)

    def _writable(self) -> KeyFile:
        """Returns the file for new working keys, which it creates if necessary."""
        if self._place is None:
            return self._notes
        if problem := place_problem(Path(self._installation.key_dir), self._folder):
            raise KeyFileError(f"{problem}; {ADVICE}")
        with self._as_folder_error():
            return self._opened(self._place.claim(self._copy_keys))

    def _opened(self, file: Path) -> KeyFile:
        """Keeps one connection, but notices if somebody has deleted or replaced the file."""
        if self._open_working is not None:
            working, status = self._open_working
            if file.exists() and os.path.samestat(status, file.stat()):
                return working
            self._open_working = None
            working.close()
        working = KeyFile(file)
        self._open_working = working, file.stat()
        return working

    def _copy_keys(self, original: Path, own: Path) -> None:
        """Gives a copied folder the keys of its votes: it may become the real server."""
        if not original.exists():
            return
        with closing(KeyFile(original)) as source, closing(KeyFile(own)) as target:
            for election in self._in_folder():
                if (key := source.get(election, "key")) is not None:
                    target.put(election, "key", key)

    @contextmanager
    def _as_folder_error(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            where = error.filename or self._installation.key_dir
            text = f"{where}: {error.strerror}; {ADVICE}" if error.strerror else str(error)
            raise KeyFileError(text) from None

    @contextmanager
    def _noting_problem(self) -> Iterator[None]:
        try:
            with _as_key_file_error():
                yield
        except KeyFileError as error:
            self.problem = str(error)


@contextmanager
def _as_key_file_error() -> Iterator[None]:
    try:
        yield
    except (OfficeError, OSError, sqlite3.Error) as error:
        raise KeyFileError(str(error)) from None
