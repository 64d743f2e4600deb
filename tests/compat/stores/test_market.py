"""What `market.py` has saved still counts.

Each test fails if today's code opens the files, but overlooks a record in them.
"""

import json
import shutil
import time
from decimal import Decimal

import pytest
from stored_market import SIGN, Short

import otp
from tests.compat.releases import archives
from tests.compat.stores.market import CALLS, cluster, durable, fences, runs, single, stall, till
from tests.compat.stores.nodes import (
    CALL_SECONDS_MAX,
    answer,
    wait_for,
)

pytestmark = pytest.mark.parametrize("archive", archives("-stores", since="39bb7efe"))


@pytest.fixture
def market(data):
    return data / "market"


def test_a_protected_folder_opens_and_no_deferred_call_runs_again(market):
    with single(market / "single") as node:
        check_single(node)


def test_an_export_is_imported_and_no_deferred_call_runs_again(market):
    with single(market / "imported") as node:
        for child in ("tills", "stalls"):
            durable(child, "--import", market / f"{child}.jsonl")
        check_single(node)


def test_a_missing_folder_and_a_renamed_field_are_noticed(market):
    shutil.rmtree(market / "single/stalls")
    with single(market / "single", "RenamedTill") as node:
        wait_for(warnings, [("stalls", "missing_data"), ("tills", "class_misfit")])
        # Without the recorded fields, a rename is only a warning, and calls run.
        with pytest.raises(otp.Undecodable):
            till(node).add(0)


def test_a_renamed_field_is_noticed_after_a_restore(market):
    backup = market / "backup.zip"
    with single(market / "restored", "RenamedTill") as node:
        answer("durable", "--name", "m", "--timeout", CALL_SECONDS_MAX, "--restore", backup)
        wait_for(warnings, [("tills", "class_misfit")])
        with pytest.raises(otp.Undecodable):
            till(node).add(0)


def test_the_record_of_a_cluster_keeps_the_fence_and_the_runs_of_jobs(market):
    folder = market / "cluster"
    saved = json.loads((market / "market.json").read_text())
    with cluster(folder, saved["due"]) as node:
        assert min(fences(node)) > saved["fence"]
        wait_for(lambda: "missed" in runs(folder), True)
        wait_for(lambda: till(node).add(0), 7)
        wait_for(warnings, [])
    if time.time() < saved["due"]["done"] + 365 * 86400:  # after a year, both jobs are due again
        assert runs(folder) == ["done", "missed"]


def check_single(node):
    stall(node).pay(10_000, 1)  # it arrives after the saved calls
    wait_for(lambda: till(node).add(0) >= 10_000, True)
    assert till(node).add(0) == 10_000 + CALLS
    assert stall(node).get_sign() == SIGN
    with pytest.raises(Short) as raised:
        stall(node, "buy-1").buy_sign()
    assert raised.value.missing == Decimal("2.50")
    wait_for(warnings, [])


def warnings() -> list[tuple[str, str]]:
    found = json.loads(answer("status", "--name", "m", "--json"))["warnings"]
    return sorted(
        {
            (one["path"].split("/")[1], one["kind"])
            for one in found
            if one["kind"] in ("missing_data", "class_misfit")
        }
    )
