"""Which of two equal swaps has won. The replies of etcd are made up, so no server is needed."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest

from otp.copies.etcd import EtcdRecords
from otp.copies.record_queue import Stored, Swap, Transaction
from otp.spec.etcd import EtcdOptions
from tests.contracts.record_store import FIRST, KEY


def test_only_the_first_of_two_equal_swaps_succeeds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two lives of a copy ask for the same record. Only one may get its incarnation."""
    values: dict[str, dict[str, Any]] = {}

    def perform(operation: dict[str, Any]) -> dict[str, Any]:
        match operation:
            case {"request_txn": {"success": [{"request_put": put}]}}:  # if the key is new
                values.setdefault(put["key"], {**put, "mod_revision": 1})
            case {"request_range": {"key": key}}:
                return {"response_range": {"kvs": [values[key]] if key in values else []}}
        return {}

    def ask(self: EtcdRecords, request: dict[str, Any]) -> tuple[dict[str, Any], bool]:
        return {"succeeded": True, "responses": [*map(perform, request["success"])]}, False

    monkeypatch.setattr(EtcdRecords, "_ask", ask)
    transaction = Transaction(swaps={KEY: Swap(Stored(), FIRST)})
    with closing(EtcdRecords(EtcdOptions(endpoints=("http://127.0.0.1:1",)))) as records:
        first = records.transact(transaction)
        second = records.transact(transaction)

    assert first.swapped == {KEY}
    assert second.swapped == set()
    assert second.found[KEY].record == FIRST
