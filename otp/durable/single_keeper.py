"""The process `records` of a durable child with one copy. Its records are in its own folder."""

from __future__ import annotations

from pathlib import Path
from typing import ClassVar

from otp.copies.coordination import Coordinator
from otp.copies.records import CoordinationError
from otp.core.tree import FRONT, DurableConfig
from otp.durable.folder import (
    FORMAT,
    LAYOUT_FILE,
    RECORDS_FILE,
    RESTORE,
    SINGLE,
    WORDING,
    Layout,
    log_key,
    open_folder,
    refuse,
    refusing_os_errors,
    save_layout,
)
from otp.replication.messages import Record
from otp.worker.rights import Rights

POLL_SECONDS = 60.0
"""How often the records are checked. No other process changes them."""


class SingleKeeper(Coordinator):
    """Locks the folder and serves its records. It starts only if the folder is new or complete."""

    _otp_rights: ClassVar[Rights] = {}

    def __init__(self, config: DurableConfig) -> None:
        try:
            with refusing_os_errors(config):
                self._open(config)
        except CoordinationError as error:
            refuse(config, f"{RECORDS_FILE}: {error.problem}", _remedy(error))

    def _open(self, config: DurableConfig) -> None:
        saved, child = open_folder(config, self._process.pause), self.path.rpartition("/")[0]
        is_new, file = saved is None, Path(config.dir, RECORDS_FILE)
        if not (is_new or file.exists()):
            refuse(config, f"{RECORDS_FILE} is missing", RESTORE)
        super().__init__(str(file), manager=f"{child}/{FRONT}", wording=WORDING)
        self.records.poll_seconds = POLL_SECONDS
        records = dict(self.records.changes(0).records)
        missing = {log_key(n, config.shards) for n in range(config.shards)} - records.keys()
        if is_new and any(record.authoritative for record in records.values()):
            refuse(config, f"it has records, but its logs and {LAYOUT_FILE} are missing", RESTORE)
        if is_new:
            for key in sorted(missing):
                first = Record(1, SINGLE, (SINGLE,), "pending", None, 0, self.pid)
                self.records.compare_and_swap(key, None, first)
        elif missing:
            refuse(config, f"{RECORDS_FILE} has lost records", RESTORE)
        layout = Layout(FORMAT, config.shards, 1, child=child, remember=config.remember)
        if layout != saved:
            save_layout(config, layout)


def _remedy(error: CoordinationError) -> str:
    """Replaces the advice for a damaged record store: no other path would have the records."""
    return RESTORE if error.is_damaged else error.remedy
