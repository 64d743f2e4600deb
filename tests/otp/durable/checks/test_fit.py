"""The check that shards and the kit run by themselves, without a node."""

import os
import socket
import subprocess
import sys
from contextlib import closing
from dataclasses import make_dataclass

import pytest

import otp
from otp.durable.checks.background import BackgroundCheck, scan_rows
from otp.durable.checks.fingerprint import fingerprint_of
from otp.durable.fit_record import Baseline, FitRecord, Rename
from otp.durable.rows import State, encode
from otp.durable.state.table import Table
from otp.testing import DurableKit, eventually


def wallet(*names, title="Wallet"):
    fields = {"__annotations__": dict.fromkeys(names, int), **dict.fromkeys(names, 0)}
    return type(title, (otp.Durable,), fields)


def after(classes, state, record=None):
    """Returns the record after each class has started on one saved state."""
    record = record or FitRecord()
    for cls in classes:
        scan = scan_rows(cls, "c", record.baseline, [State("ann", encode(state))])
        record = record.begun(fingerprint_of(cls)).concluded(scan)
    return record


@pytest.mark.parametrize(
    ("history", "outcome"),
    [
        ("ab ac", "misfit"),
        ("ab ac ad", "misfit"),
        ("ab ac ab", "fits"),
        ("ab ac a", "fits"),
        ("ab a ac", "fits"),
        ("ab abc ac", "fits"),
        ("ab a ab ac", "misfit"),
        ("ac", "suspicion"),
        ("ac ad", "suspicion"),
        ("ac ab", "fits"),
        ("ac dc", "misfit"),
    ],
)
def test_a_rename_removes_and_adds_a_field_in_one_step(history, outcome):
    record = after([wallet(*names) for names in history.split()], {"a": 1, "b": 2})
    assert outcome == (
        "misfit" if record.is_incompatible else "suspicion" if record.warns else "fits"
    )


def test_the_name_of_the_class_does_not_matter():
    state = {"a": 1, "b": 2}
    record = after([wallet(*"ab"), wallet("a"), wallet(*"ac")], state)
    assert not after([wallet(*"ac", title="Purse")], state, record).warns
    assert after([wallet(*"dc", title="Purse")], state, record).is_incompatible


def test_an_override_holds_for_one_class():
    record = after([wallet("a")], {"a": 1}).accepting(fingerprint_of(wallet("b")), overrides=True)
    assert after([wallet("c")], {"a": 1}, record).is_incompatible
    assert not after([wallet("b"), wallet(*"bc")], {"a": 1}, record).warns


def test_a_deploy_cannot_vouch_for_a_class_by_comparing_it_with_a_misfit():
    record = after([wallet("a"), wallet("b")], {"a": 1})
    record = record.accepting(fingerprint_of(wallet(*"bc")), overrides=False)
    assert after([wallet(*"bc")], {"a": 1}, record).is_incompatible


def test_the_record_keeps_its_format():
    a, b, c = map(frozenset, "abc")
    record = FitRecord("x", True, True, Rename(a, b), Baseline(a, b, c), True, "y", "z")
    assert encode(record) == encode(
        {
            "cls": "x",
            "is_pending": True,
            "has_errors": True,
            "rename": {"old": ["a"], "new": ["b"], "is_suspicion": False},
            "baseline": {"fields": ["a"], "unknown": ["b"], "missing": ["c"]},
            "is_confirmed": True,
            "approved": "y",
            "overridden": "z",
        }
    )


SOURCE = """
import dataclasses, datetime, enum, typing, attrs, msgspec, pydantic, otp
LIMIT = 100
class Colour(enum.Enum):
    RED = "red"
@dataclasses.dataclass
class Item:
    colour: Colour
    size: typing.Annotated[int, msgspec.Meta(ge=0)] = 1
    since: datetime.datetime = datetime.datetime.now()
    def __post_init__(self):
        assert self.size < LIMIT and self.colour not in {"x", "y", "z"}
class Card(pydantic.BaseModel):
    number: str = pydantic.Field(max_length=16)
class Note(msgspec.Struct):
    text: str = ""
@attrs.define
class Tag:
    kind: typing.Literal["new", "old"]
def helper(saved):
    return dict(saved)
class Order(otp.Durable, version=2, upgrade=lambda saved, version: helper(saved)):
    items: list[Item] = []
    card: Card | None = None
    def remind(self, note: Note, tag: Tag, days: int = 3) -> str:
        return "body"
"""


def fingerprint(source):
    exec(source, names := {"__name__": __name__})
    return fingerprint_of(names["Order"])


@pytest.mark.parametrize(
    "change",
    [
        ("100", "10"),
        ('"red"', '"RED"'),
        ("ge=0", "ge=1"),
        ("] = 1", "]"),
        ("< LIMIT", "> LIMIT"),
        ("=16", "=15"),
        ('str = ""', "str"),
        ("text:", "words:"),
        (', "old"', ""),
        ("dict(saved)", "{}"),
        ("version=2", "version=3"),
        ("items:", "lines:"),
        ("remind", "nudge"),
        ("int = 3", "int"),
    ],
)
def test_the_fingerprint_covers_all_that_reads_data(change):
    assert fingerprint(SOURCE.replace(*change)) != fingerprint(SOURCE)


@pytest.mark.long
def test_the_fingerprint_ignores_the_process_and_the_bodies_of_methods():
    end = "from otp.durable.checks.fingerprint import *; print(fingerprint_of(Order))"
    first, second = (
        subprocess.check_output(
            [sys.executable, "-c", source + end], env={**os.environ, "PYTHONHASHSEED": seed}
        )
        for seed, source in (("1", SOURCE), ("2", "\n" + SOURCE.replace("body", "other")))
    )
    assert first == second


Sum = make_dataclass("Sum", [("cents", int, 0)])
OtherSum = make_dataclass("Sum", [("amount", int, 0)])


class Book(otp.Request[None]):
    cents: int = 0


class OtherBook(otp.Request[None], tag=Book.__struct_config__.tag):
    amount: int = 0


class Ledger(otp.GenServer):
    def handle_call(self, request: Book, sender): ...


class OtherLedger(otp.GenServer):
    def handle_call(self, request: OtherBook, sender): ...


class Bank(otp.Actor):
    def charge(self, sum: Sum): ...


class StrictBank(otp.Actor):
    def charge(self, sum: Sum, currency: str): ...


class OtherBank(otp.Actor):
    def charge(self, sum: OtherSum): ...


class Invoice(otp.Durable):
    cents: int = 0

    def issue(self):
        self.cents = 5
        self.otp.later(Bank, "bank").charge(Sum(5))
        self.otp.later(Ledger, "ledger").call(Book(5))


@pytest.mark.parametrize(
    ("path", "new", "word"),
    [
        ("invoices", wallet("total"), "rename"),
        ("bank", StrictBank(), "currency"),
        ("bank", OtherBank(), "rename"),
        ("ledger", OtherLedger(), "rename"),
    ],
)
def test_the_kit_logs_what_a_deploy_would_refuse(path, new, word, caplog):
    children = {"invoices": Invoice, "bank": Bank(), "ledger": Ledger()}
    kit = DurableKit(children)
    kit.ref(Invoice, "invoices", key="7").issue()
    kit.deploy(path, children[path])
    (problem,) = kit.check(path, new)
    assert word in problem
    assert not caplog.text
    kit.deploy(path, new)
    assert problem in caplog.text


def checked_in_a_fork(look_up, folder, seconds=5.0):
    class Priced(otp.Durable, version=2, upgrade=lambda *_: {"cents": int(look_up())}):
        call_timeout = seconds
        cents: int = 0

    table = Table(0, 60.0, 0.0)
    table.write(State("ann", encode({"cents": 1})))
    with closing(BackgroundCheck(Priced, "c", str(folder / "data"), table)) as check:
        return eventually(check.poll, within=60)


@pytest.mark.long
def test_the_check_takes_no_reply_from_a_connection_of_the_shard(tmp_path):
    client, database = socket.socketpair()

    def look_up():
        client.sendall(b"?")
        return client.recv(1)

    with client, database:
        database.sendall(b"12")
        assert not checked_in_a_fork(look_up, tmp_path).error
        assert look_up() == b"1"
        assert database.recv(9) == b"?"
        assert checked_in_a_fork(lambda: "no number", tmp_path).error


def test_the_check_reads_a_file_of_the_shard_without_moving_its_offset(tmp_path):
    (tmp_path / "prices").write_text("x12")
    with open(tmp_path / "prices", "rb", buffering=0) as file:
        file.seek(1)
        assert not checked_in_a_fork(file.read, tmp_path).error
        assert file.read() == b"12"


def test_a_very_long_call_timeout_is_no_misfit(tmp_path):
    assert not checked_in_a_fork(int, tmp_path, seconds=1e9).error
