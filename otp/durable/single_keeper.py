"""The process `records` of a durable child with one copy. Its records are in its own folder."""

from __future__ import annotations

from pathlib import Path
from secrets import token_hex
from typing import Any, ClassVar

from otp.copies.coordination import Coordinator, QueueDue, RecordRequest
from otp.copies.copy_requests import StartCopy, Wake
from otp.copies.records import CoordinationError
from otp.core.messages import Reason
from otp.core.tree import FRONT, DurableConfig
from otp.durable.folder import (
    FORMAT,
    LAYOUT_FILE,
    RECORDS_FILE,
    RESTORE,
    SINGLE,
    SINGLE_MESSAGES,
    Layout,
    log_key,
    refuse,
    refusing_os_errors,
)
from otp.durable.missing.guard import DataGuard
from otp.durable.missing.messages import AcceptData, CreateData, DataRequest, GetDataStatus
from otp.durable.reporter import ReportedCalls
from otp.durable.requests import GetReported, Reporting
from otp.durable.rows import KnownRecords
from otp.replication.messages import Record
from otp.worker.gen_server import From
from otp.worker.rights import Rights

POLL_SECONDS = 60.0
"""How often the records are checked. No other process changes them."""
MOUNT_SECONDS = 1.0
"""How often a child without data checks whether its volume has been mounted."""


class SingleKeeper(Coordinator):
    """Locks the folder and serves its records. It starts only if the folder is new or complete."""

    _otp_rights: ClassVar[Rights] = {}

    def __init__(self, config: DurableConfig) -> None:
        self._config = config
        self._reported = ReportedCalls()
        self._child = self.path.rpartition("/")[0]
        self._data = DataGuard(self, config, Layout(FORMAT, config.shards, 1, id=token_hex(8)))
        self._poll_for_folder()

    def handle_call(
        self, request: RecordRequest | DataRequest | Reporting | GetReported, sender: From[Any]
    ) -> Any:
        if isinstance(request, Reporting | GetReported):
            return self._reported.answer(request)
        data = self._data
        if not data.is_open and (isinstance(request, CreateData) or data.may_open()):
            self._open()
        match request:
            case GetDataStatus():
                return data.status
            case CreateData():
                return None
            case _ if not data.is_open:
                raise CoordinationError(self._config.dir, "it is empty", "see `otp status`")
            case AcceptData():
                data.accept()
                return ""
        return super().handle_call(request, sender)

    def handle_info(self, message: Wake | QueueDue) -> None:
        if self._data.is_open:
            self.cancel_timer(self._poll_timer)  # this may be the last timer of the wait
            super().handle_info(message)
        else:
            self._poll_for_folder()

    def terminate(self, reason: Reason) -> None:
        if hasattr(self, "records"):
            super().terminate(reason)

    def _report(self, store_error: CoordinationError | None) -> None:
        """Also tells the front. It does so at each error, since the front may have restarted."""
        if store_error is not None or self.reported_error:
            own = (self.node,)
            members: list[tuple[str, ...]] = [own] * self._config.shards
            known = KnownRecords(own, members, "", last_error=str(store_error or ""))
            self.cast(f"{self._child}/{FRONT}", known)
        super()._report(store_error)

    def _poll_for_folder(self) -> None:
        if self._data.may_open():
            self._open()
        else:
            self._data.set_missing(True)
            self.send_after(MOUNT_SECONDS, Wake())

    def _open(self) -> None:
        config = self._config
        data = self._data
        data.open()
        try:
            with refusing_os_errors(config):
                self._open_records(config, is_new=data.is_new)
        except CoordinationError as error:
            refuse(config, f"{RECORDS_FILE}: {error.problem}", _remedy(error))
        data.save()
        # A data folder that 0.3.0 or earlier wrote last has no id. It is certainly not new.
        lacks_id = not data.layout.id
        if lacks_id:
            data.try_to_save(id=token_hex(8))
        data.compare(data.layout.id, is_trusted=lacks_id)
        for number in range(config.shards):  # the shards may be waiting
            self.send(f"{self._child}/{number}", StartCopy(log_key(number, config.shards)))

    def _open_records(self, config: DurableConfig, *, is_new: bool) -> None:
        file = Path(config.dir, RECORDS_FILE)
        if not (is_new or file.exists()):
            refuse(config, f"{RECORDS_FILE} is missing", RESTORE)
        super().__init__(
            str(file), manager=f"{self._child}/{FRONT}", error_messages=SINGLE_MESSAGES
        )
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


def _remedy(error: CoordinationError) -> str:
    """Replaces the advice for a damaged record store: no other path would have the records."""
    return RESTORE if error.is_damaged else error.remedy
