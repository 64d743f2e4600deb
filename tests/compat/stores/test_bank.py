"""The folders, exports and backups of durable actors open with all that `bank.py` has saved."""

import contextlib
import json

import pytest
from stored_bank import OWNER
from stored_clinic import CHART, Away, Patient

import otp
from tests.compat.releases import archives
from tests.compat.stores.bank import KEYS, LETTERS, NOTE, account, bank, calls, durable, patient
from tests.compat.stores.nodes import (
    wait_for,
)


@pytest.fixture
def patients(archive):
    """The class of the second child, which only the first archive lacks."""
    return None if archive.name.startswith("741cc1c4") else Patient


@pytest.mark.parametrize(
    ("folder", "names"), [("one", "a"), ("three", "abc")], ids=["one", "three"]
)
@pytest.mark.parametrize("archive", archives("-stores", since="741cc1c4"))
@pytest.mark.long
@pytest.mark.sampled(3)
def test_the_folders_of_copies_open(data, patients, folder, names):
    with bank(data / folder, names, patients) as node:
        check(node, patients)


@pytest.mark.parametrize("archive", archives("-stores", since="741cc1c4"))
@pytest.mark.long
@pytest.mark.sampled(3)
def test_an_export_is_imported(data, patients):
    with bank(data / "imported", "a", patients) as node:
        durable("accounts", "--import", data / "export.jsonl")
        if patients:
            durable("patients", "--import", data / "patients.jsonl")
        check(node, patients)


@pytest.mark.parametrize("archive", archives("-stores", since="6158690a"))
@pytest.mark.long
@pytest.mark.sampled(5)
def test_a_backup_is_restored(data, patients):
    with bank(data / "from-backup", "a", patients) as node:
        durable("--restore", data / "backup.zip")
        check(node, patients)


@pytest.mark.parametrize(
    ("folder", "names", "others"),
    [("three", "abc", []), ("one", "a", ["accounts", "patients"])],
    ids=["its own", "another"],
)
@pytest.mark.parametrize("archive", archives("-stores", after="b2cae459"))
def test_a_backup_still_identifies_its_data_folder(data, folder, names, others):
    with bank(data / folder, names, Patient) as node:
        account(node, "ann").deposit(0)
        patient(node, "dora").forget("cancelled")
        saved = json.loads(durable("--backup", data / "backup.zip", "--json"))

    assert sorted(saved["other_data"]) == others
    assert len([*data.glob("backup.kept-*.zip")]) == bool(others)


def check(node, patients):
    if patients:
        check_patients(node)
        check_letters(node)
    check_accounts(node)


def check_accounts(node):
    # The saved timer and the saved deferred call run once each.
    wait_for(lambda: [account(node, key).deposit(0) for key in ("ann", "bob")], [105, 7])
    assert list(node.keys("accounts")) == sorted([*KEYS, "ann", "bob"])
    assert [account(node, key).deposit(1) for key in KEYS] == list(range(2, 52))
    assert account(node, "ann").get_owner() == OWNER
    assert account(node, "ann").read() == f"29{NOTE}", "a trimmed log"
    assert account(node, "ann", "order-7").deposit(5) == 5


def check_patients(node):
    patient(node, "dora").forget("cancelled")
    for key in ("bob", "dora", "cleo", "ann"):
        patient(node, key).arrive()
    for key in ("idle", "upgraded"):
        assert patient(node, key).get_contact() == f"mailto:{key}@club.example"
    assert patient(node, "ann").get_chart().described() == CHART.described()
    assert patient(node, "ann", "chart-1").file(CHART) is True
    with pytest.raises(Away) as saved:
        patient(node, "ann", "tell-1").tell("hello")
    assert (saved.type, saved.value.args) == (Away, ("hello", (1, 2)))
    # The log names the module in which the class was defined when it was raised.
    with pytest.raises(otp.RemoteError):
        patient(node, "ann", "page-1").page()
    # A repeated request must not bring the erased key back.
    with contextlib.suppress(otp.OtpError):
        patient(node, "erased", "register-1").register("erased@club.example")
    assert list(node.keys("patients")) == ["ann", "bob", "cleo", "dora", "idle", "upgraded"]


def check_letters(node):
    """Named, failed and ordered calls get through once the patients have arrived."""
    wait_for(lambda: calls("--failed"), [("ann", "tell")])
    assert patient(node, "cleo").get_letters() == [], "a failed call waits for --retry"
    durable("patients", "--retry", "tell")
    wait_for(lambda: calls("--overdue"), [])
    letters = {"dora": ["kept"], "cleo": ["failed"], "bob": [*LETTERS, "Dr Öz! Europe/Berlin 7"]}
    wait_for(lambda: {key: patient(node, key).get_letters() for key in letters}, letters)
