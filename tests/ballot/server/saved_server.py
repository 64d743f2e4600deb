"""The folder of a server without its processes: real stores, which the test fills."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ballot.actors.ledger import Ledger
from ballot.cluster.node import load_node
from ballot.cluster.records import open_election_records
from ballot.election import messages as m
from ballot.election.history import HISTORY, Change
from ballot.office.database import OfficeStore
from ballot.server.backup_source import log_folder, officers_file
from otp.copies.copy_requests import ClusterNodes
from otp.copies.store import Store
from otp.replication.events import Save
from otp.replication.messages import Entry, Record, batch, entry_after
from tests.ballot.samples import AT, definition

NODE = "CLUB-A-1"
NODE_YAML = f"""# A comment of the administrator.
name: {NODE}
listen: 127.0.0.1:7400
copies: 1
disk_dir: .
memory_dir: elections
records_file: records.sqlite
token_file: officer.token
authkey_file: authkey
"""
SMALL_FILES = ("officer.token", "authkey", "community-CLUB.key", "mail.env")


class SavedServer:
    """A folder that exists."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.config = folder, folder / "node.yaml"
        self.node = load_node(self.config)
        self._versions: dict[str, int] = {}

    @classmethod
    def new(cls, folder: Path) -> SavedServer:
        folder.mkdir(mode=0o700)
        (folder / "node.yaml").write_text(NODE_YAML)
        for name in SMALL_FILES:
            (folder / name).write_text(f"content of {name}")
        server = cls(folder)
        with server.records() as records:
            records.change_members(None, ClusterNodes(1, {NODE: "127.0.0.1:7400"}))
        return server

    def records(self):
        return closing(open_election_records(self.node.records_file))

    def office(self) -> closing[OfficeStore]:
        return closing(OfficeStore(officers_file(self.node)))

    def store(self, key: str) -> closing[Store]:
        return closing(Store(log_folder(self.node, key), key=key))

    def record(self, key: str) -> Record:
        with self.records() as records:
            return records.read(key)

    def set_record(self, key: str, **fields) -> None:
        first = Record(1, NODE, (NODE,), "active", None, 1, "owner", {NODE: 1})
        with self.records() as records:
            records.change(key, lambda record: replace(record or first, **fields))

    def create(self, key: str, *, is_open: bool = True) -> m.Definition:
        """Adds an election. Returns its definition."""
        self.set_record(key)
        self._append(key, m.EpochStarted(1, NODE, AT, (NODE,)))
        sealed = definition()
        self.add(key, m.ElectionCreated, key, sealed, m.definition_hash(sealed))
        if is_open:
            self.add(key, m.ElectionOpened, 1)
        return sealed

    def add(self, key: str, kind: type[m.Event], *fields) -> None:
        version = self._versions[key] = self._versions.get(key, 0) + 1
        self._append(key, kind(version, AT, os.urandom(16), "x", bytes(16), *fields))

    def cast(self, key: str, credential: str) -> None:
        self.add(key, m.BallotCasted, m.Ballot(credential, m.Choice("r", (("a",),))))

    def certify(self, key: str) -> None:
        self.add(key, m.ElectionClosed)
        self.add(key, m.ElectionValidated)

    def put_to_sleep(self, key: str) -> None:
        self.set_record(key, asleep=self.entries(key)[-1].id, summary='{"status":"certified"}')

    def _append(self, key: str, event: m.LogEvent) -> None:
        with self.store(key) as store:
            state = store.state()
            entry = entry_after(state.last, 1, batch([msgspec.msgpack.encode(event)]))
            fields = {"promised": 1, "voter": True, "incarnation": 1}
            # As a writer does, it saves that an entry is committed only with the next one.
            store.apply(
                Save(expect=state.promised, entries=(entry,), commit=state.last.position, **fields)
            )

    def entries(self, key: str) -> list[Entry]:
        with self.store(key) as store:
            return [*store.scan()]

    def ledger(self, key: str) -> Ledger:
        ledger = Ledger()
        for entry in self.entries(key):
            ledger.fold(entry)
        return ledger

    def history(self, key: str) -> list[Change]:
        return msgspec.convert(self.ledger(key).projections.value(HISTORY), list[Change])
