"""The files of a single server's keys, without its processes.

As a program, it runs one step many times, and kills it one moment later each time.
"""

from __future__ import annotations

import os
import shutil
import signal
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

from ballot.election.messages import Officer, credential_hash
from ballot.installation import Installation
from ballot.office.database import OfficeStore, office_file
from ballot.web.secret.server_keys import ServerKeys

CODE, VOTE, OTHER = "MI", "mi/roof", "mi/garden"
KILLS_MAX = 200


def files_with(content: bytes, folder: Path) -> list[Path]:
    """Returns the files below a folder that contain these bytes."""
    return [each for each in folder.rglob("*") if each.is_file() and content in each.read_bytes()]


class OneServer:
    """A server in `home`/`name`, with the state folder `home`/state."""

    def __init__(self, home: Path, name: str = "votes") -> None:
        self.folder, self.key_dir = home / name, home / "state"
        self.folder.mkdir(parents=True, exist_ok=True)
        self.installation = Installation(alone=True, key_dir=str(self.key_dir))

    @property
    def keys(self) -> ServerKeys:
        """The keys, as a new process sees them."""
        return ServerKeys(self.folder, CODE, self.installation)

    def store(self) -> closing[OfficeStore]:
        return closing(OfficeStore(office_file(self.folder, CODE)))

    def appoint(self, name: str, token: str) -> None:
        """Does what `ballot officer` does."""
        with self.store() as store:
            store.set_officer(Officer(name, credential_hash(token)))
        self.visit(token)

    def visit(self, token: str) -> list[str]:
        return self.keys.admit(token, lambda _: False)

    def make(self, election: str = VOTE) -> bytes:
        return self.keys.make(election, is_named=False)

    def working_key(self, election: str = VOTE) -> bytes | None:
        file = self.keys.file_with(election)
        return file and file.get(election, "key")

    def locks(self, election: str = VOTE) -> dict[bytes, bytes]:
        with self.store() as store:
            return store.locks(election)

    def lose_state_folder(self) -> None:
        shutil.rmtree(self.key_dir)


STEPS = {
    "make": OneServer.make,
    "lock": lambda server: server.appoint("Ann", "new"),
    "unlock": lambda server: server.visit("ann"),
    "copy": OneServer.working_key,
    "delete": lambda server: server.keys.forget(VOTE),
}


def _die_at(moment: int) -> None:
    """Kills this process at its nth commit, sync or rename."""

    def count() -> None:
        nonlocal moment
        moment -= 1
        if moment < 0:
            os.kill(os.getpid(), signal.SIGKILL)

    def counted(function):
        return lambda *arguments, **options: (count(), function(*arguments, **options))[1]

    def connect(*arguments, real=sqlite3.connect, **options):
        db, has_written = real(*arguments, **options), False

        def trace(statement: str) -> None:
            nonlocal has_written
            word = statement.split(maxsplit=1)[0].lower()
            if has_written and word in ("commit", "begin", "pragma", "select"):
                count()  # just before a commit, and just after it
            has_written = word in ("insert", "delete", "update", "create") or (
                has_written and word == "commit"
            )

        db.set_trace_callback(trace)
        return db

    sqlite3.connect = connect
    for name in ("fsync", "replace", "link", "mkdir"):
        setattr(os, name, counted(getattr(os, name)))


def main(step: str, home: Path, results: Path) -> None:
    """Leaves the files after each kill in `results`. The paths in them are those of `home`."""
    start = home.with_name("start")
    home.rename(start)
    for moment in range(KILLS_MAX):
        shutil.copytree(start, home)
        server = OneServer(home)
        if (child := os.fork()) == 0:
            _die_at(moment)
            STEPS[step](server)
            os._exit(0)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        assert code in (0, -signal.SIGKILL), code
        home.rename(results / str(moment))
        if code == 0:
            return
    raise AssertionError("the step does not end")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
