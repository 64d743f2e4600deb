"""Durable actors with one and three copies: writes their folders, exports and a backup."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from stored_bank import OWNER, Account
from stored_clinic import CHART, VISIT, Away, FirstPatient, Patient

import otp
from tests.compat.stores.nodes import (
    CALL_SECONDS_MAX,
    REMEMBER,
    command,
    network,
    wait_for,
)

KEYS = [f"key {n} é" for n in range(50)]
LETTERS = [f"letter {n}" for n in range(8)]
NOTE = "x" * 200_000
DUE_SECONDS = 60
"""Deferred calls fall due so long after `fill`, when the nodes have stopped."""


def durable(*words: object) -> str:
    return command("durable", "--name", "a", "--timeout", CALL_SECONDS_MAX, *words)


@contextlib.contextmanager
def bank(folder: Path, names: str, patients: type | None) -> Iterator[otp.Node]:
    """Starts one node for each letter, and yields the first."""
    addresses = network(folder, names)

    def child(id: str, cls: type, name: str, suffix: str) -> otp.ChildSpec:
        options = {"dir": folder / f"{name}{suffix}", "shards": 2, "remember": REMEMBER}
        if len(names) > 1:
            options |= {"copies": 3, "records_file": folder / f"records{suffix}.sqlite"}
        return otp.ChildSpec(id, cls, durable=options)

    with contextlib.ExitStack() as stack:
        nodes = []
        for name in names:
            children = [child("accounts", Account, name, "")]
            options = {}
            if len(names) > 1:
                options = {**addresses[name], "authkey_file": str(folder / "authkey")}
            if patients:
                children.append(child("patients", patients, name, "-patients"))
                options["setup"] = "stored_clinic:setup"
            tree = otp.Supervisor("bank", children=children)
            nodes.append(stack.enter_context(otp.start(tree, name=name, **options)))
        yield nodes[0]


def account(node: otp.Node, key: str, request_id: str | None = None) -> Account:
    return node.ref(Account, "accounts", key=key, request_id=request_id, timeout=CALL_SECONDS_MAX)


def fill(node: otp.Node) -> None:
    for n, key in enumerate(KEYS):
        account(node, key).deposit(n + 1)
    for n in range(30):  # enough to trim the log
        account(node, "ann").write(f"{n}{NOTE}")
    account(node, "ann").assign(OWNER)
    account(node, "ann", "order-7").deposit(5)
    account(node, "gone").deposit(1)
    account(node, "gone").close()
    account(node, "ann").promise("ann", 100, DUE_SECONDS)
    account(node, "ann").promise("bob", 7, DUE_SECONDS)


def patient(node: otp.Node, key: str, request_id: str | None = None) -> Patient:
    return node.ref(Patient, "patients", key=key, request_id=request_id, timeout=CALL_SECONDS_MAX)


def calls(option: str) -> list[tuple[str, str]]:
    """The sender and the method of each call in `--failed` or `--overdue`."""
    return sorted(
        (one["key"], one["method"])
        for one in json.loads(durable("patients", option, "--json"))["calls"]
    )


def fill_patients(node: otp.Node) -> None:
    """The keys "idle" and "upgraded" have states of version 1 so far."""
    patient(node, "upgraded").arrive()
    patient(node, "ann", "chart-1").file(CHART)
    with pytest.raises(Away):
        patient(node, "ann", "tell-1").tell("hello")
    with pytest.raises(otp.RemoteError):
        patient(node, "ann", "page-1").page()
    for text in LETTERS:
        patient(node, "ann").write_to("bob", text, retry=True)
    patient(node, "ann").refer("bob", VISIT)
    patient(node, "ann").write_to("cleo", "failed", retry=False)
    for name in ("kept", "cancelled"):
        patient(node, "dora").remind(name)
    wait_for(lambda: calls("--failed"), [("ann", "tell")])
    patient(node, "erased", "register-1").register("erased@club.example")
    durable("patients", "--erase", "erased")


def make_bank(data: Path) -> None:
    for folder, names in (("one", "a"), ("three", "abc")):
        with bank(data / folder, names, FirstPatient) as node:
            for key in ("idle", "upgraded"):
                node.ref(FirstPatient, "patients", key=key, timeout=CALL_SECONDS_MAX).register(
                    f"{key}@club.example"
                )
        with bank(data / folder, names, Patient) as node:
            fill_patients(node)
            fill(node)
            if folder == "three":
                durable("--backup", data / "backup.zip")
    command("durable", "--export", data / "one/a-patients", "--output", data / "patients.jsonl")
    command("durable", "--export", data / "one/a", "--output", data / "export.jsonl")
