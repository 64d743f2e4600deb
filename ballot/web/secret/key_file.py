"""Stores a community's keys for envelopes, and what it has reported about them.

The keys are in `envelopes-CA.sqlite`, beside the file of the officers. Anyone who has this file
before the result is final, and also that of a community of the other pair, can connect voters with
choices. So only its owner may read it, the site deletes keys as soon as possible, and backups
should leave it out: the other community of the pair has the keys, too. A single server has only
its notes here, and its keys in another such file: see `server_keys`.
"""

from __future__ import annotations

import sqlite3
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ec import (
    SECP256R1,
    EllipticCurvePrivateKey,
    generate_private_key,
)
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_der_private_key,
)

from ballot.actors.commands import ABSENT_MS
from ballot.election.messages import Definition, Step, definition_hash
from ballot.election.opening import STEPS
from ballot.election.state import Opening
from ballot.web.audit.own_clock import TOLERANCE_SECONDS
from ballot.web.secret.wiped_database import change, connect

FORMAT = 1
"""The `user_version` of the file."""
DEFINITION = "definition"
"""The name for the hash of the definition whose holders the site has checked."""
TABLE = """create table if not exists kept
    (election text, name text, content blob not null, primary key (election, name))"""


def new_key() -> bytes:
    """Returns a new private key."""
    return encoded(generate_private_key(SECP256R1()))


def encoded(key: EllipticCurvePrivateKey) -> bytes:
    """Returns the bytes of a private key."""
    return key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())


def load_key(content: bytes) -> EllipticCurvePrivateKey:
    """Returns the private key that has these bytes. Raises ValueError."""
    key = load_der_private_key(content, None)
    if not isinstance(key, EllipticCurvePrivateKey):
        raise ValueError("this is not a key for envelopes")
    return key


def public_part(key: EllipticCurvePrivateKey) -> bytes:
    """Returns the public key that belongs to a private one, as an uncompressed point."""
    return key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)


class KeyFileError(Exception):
    """The file cannot be used; the message says why."""


def keys_file(disk_dir: Path, community: str) -> Path:
    """Returns the file of a community. Sites of `ballot cluster` share the folder."""
    return disk_dir / f"envelopes-{community}.sqlite"


def has_all_keys(disk_dir: Path) -> bool:
    """Returns whether several communities keep their keys in a folder, as in `ballot cluster`."""
    return len([*disk_dir.glob(keys_file(Path(), "*").name)]) > 1


def is_key_named(opening: Opening) -> bool:
    """Returns whether the log has a public key. Its private key was saved before that."""
    return any(opening.step(name).public for name in STEPS)


def _beginnings(opening: Opening) -> dict[Step, str]:
    """Returns the name under which each step that has begun is noted. A recovery can repeat it."""
    return {step: f"began {step} {at}" for step in STEPS if (at := opening.step(step).since)}


class KeyFile:
    """Reads and writes a community's database of keys.

    Its methods raise KeyFileError, for example if the disk is full.
    """

    def __init__(self, file: Path) -> None:
        """Opens the file, and creates it if necessary."""
        self.file = file
        with self._errors():
            self._db = connect(file)
            weakref.finalize(self, self._db.close).atexit = False  # a thread may still use it then
        with self._change():
            if (found := self._run("pragma user_version")[0][0]) > FORMAT:
                raise KeyFileError(
                    f"{file} has format {found}; install the newer version of ballot"
                )
            if found < FORMAT:
                self._run(TABLE)
                self._run(f"pragma user_version = {FORMAT}")

    def close(self) -> None:
        """Closes the file."""
        self._db.close()

    def first(self, election: str, name: str, make: Callable[[], bytes]) -> bytes:
        """Returns what is kept with this name. The first time, it makes it, and saves it.

        So a site that is killed says the same again: encryption is random.
        """
        if (kept := self.get(election, name)) is None:
            content = make()
            with self._change():
                self._run("insert or ignore into kept values (?, ?, ?)", election, name, content)
            kept = self.get(election, name)  # perhaps that of another process
        assert kept is not None
        return kept

    def put(self, election: str, name: str, content: bytes) -> None:
        """Saves something with this name, in place of what was kept."""
        with self._change():
            self._run("insert or replace into kept values (?, ?, ?)", election, name, content)

    def first_time(self, election: str, name: str) -> float:
        """Returns when it was first called with this name, in seconds since 1970."""
        return float(self.first(election, name, lambda: b"%f" % time.time()))

    def get(self, election: str, name: str) -> bytes | None:
        """Returns what is kept with this name, or None."""
        rows = self._run("select content from kept where election = ? and name = ?", election, name)
        return rows[0][0] if rows else None

    def has_key(self, election: str) -> bool:
        """Returns whether the private key of an election is here, without reading it."""
        return bool(self._run("select 1 from kept where election = ? and name = 'key'", election))

    def definition_differs(self, election: str, definition: Definition) -> bool:
        """Returns whether this community has made its key for another definition than this one."""
        return self.get(election, DEFINITION) not in (None, definition_hash(definition))

    def note_steps(self, election: str, opening: Opening) -> None:
        """Notes when this community first sees each step of the opening, by its own clock."""
        for name in _beginnings(opening).values():
            self.first_time(election, name)

    def seconds_to_wait(self, election: str, opening: Opening, due: int = 0) -> float:
        """Returns how long this community must still wait before it goes on without another one.

        The writer chooses all times in the log, so it could invent the day that must pass. A step
        that the community has not seen began no earlier than the one before. No step began before
        the close was `due`, in ms since 1970: until then, an honest community must stay silent.
        """
        began = left = 0.0
        for step, name in _beginnings(opening).items():
            began = max(float(self.get(election, name) or began), due / 1000 - TOLERANCE_SECONDS)
            if any(each in opening.skipped for each in opening.pair(step)):
                left = max(left, began + ABSENT_MS / 1000 - time.time())
        return left

    def elections(self) -> list[str]:
        """Returns the elections of which something is kept."""
        return [key for (key,) in self._run("select distinct election from kept")]

    def forget(self, election: str, name: str = "") -> None:
        """Deletes one thing about an election, or all. The old bytes are overwritten with zeros."""
        with self._change():
            # Rows that SQLite has moved can leave copies in the unused part of a page. Only
            # emptying the table overwrites whole pages.
            query = "select * from kept where election != ? or ? not in ('', name)"
            others = self._run(query, election, name)
            self._run("delete from kept")
            self._db.executemany("insert into kept values (?, ?, ?)", others)

    def _run(self, statement: str, *values: str | bytes) -> list[tuple[Any, ...]]:
        with self._errors():
            return self._db.execute(statement, values).fetchall()

    @contextmanager
    def _change(self) -> Iterator[None]:
        with self._errors(), change(self._db, self.file):
            yield

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, sqlite3.Error) as error:
            reason = getattr(error, "strerror", None) or error
            raise KeyFileError(f"{self.file}: {reason}") from None
