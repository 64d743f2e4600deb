"""What older commands and people expect of the record store of elections."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ballot.cluster.records import ElectionCoordinator, EtcdOptions, open_election_records
from ballot.requests import ERROR_MESSAGES
from otp.copies.copy_requests import CasRecord, ReadRecord
from otp.copies.records import BadRecord, CoordinationError
from otp.core import raised
from tests.contracts.records import FIRST, KEY


class WithoutProcess(ElectionCoordinator):
    def send_after(self, seconds: float, message: object) -> int:
        return 1

    node = "MI-A-1"


def test_errors_travel_with_the_names_that_all_versions_know(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    coordinator = WithoutProcess(str(tmp_path / "records.db"), allow_tmpfs=True)
    nobody: Any = object()
    with pytest.raises(BadRecord, match="can only be activated") as bad:
        coordinator.handle_call(CasRecord(KEY, FIRST, FIRST), nobody)
    coordinator.records.close()
    with pytest.raises(CoordinationError, match="closed database") as away:
        coordinator.handle_call(ReadRecord(KEY), nobody)
    assert [raised.pack(each.value, pickles=False).classes[0] for each in (bad, away)] == [
        ("ballot.cluster.records", "BadRecord"),
        ("ballot.cluster.records", "CoordinationError"),
    ]
    assert capsys.readouterr().err.endswith(
        ". Until then, elections continue, but takeovers, moves and new elections wait\n"
    )


def test_the_keys_in_etcd_begin_with_ballot() -> None:
    assert EtcdOptions(endpoints=("http://127.0.0.1:2379",)).prefix == "ballot"


def test_errors_of_the_store_speak_of_elections() -> None:
    with pytest.raises(CoordinationError, match="would delete the epochs of all elections"):
        open_election_records("/dev/shm/ballot-test-must-not-appear.db")
    assert "`When etcd is full`" in ERROR_MESSAGES.full_etcd
