"""Durable classes, their trees and their handles, without a node."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

import otp
from otp.spec import encode
from otp.worker.handles import Handle, HandleOwner
from tests.otp.durable.accounts import Account, Item, bank
from tests.otp.programs import run_python


def test_without_a_node_it_is_an_ordinary_object():
    account = Account(balance=3)
    assert account.deposit(5) == 8
    account.add(Item("a", set()))
    account.close()
    assert account.otp.deleted
    assert (Account().items, Account().otp.deleted) == ([], False)
    with pytest.raises(TypeError, match="Account has no field 'currency'"):
        Account(currency="USD")
    with pytest.raises(AttributeError, match="cannot wait for other processes"):
        account.otp.ref(Account, "accounts")


def problems(tree):
    with pytest.raises(otp.SpecError) as raised:
        otp.check(tree)
    return [problem.message for problem in raised.value.problems]


class Wrong(otp.Durable):
    call_timeout = None
    missing: int
    other: int = "1"

    def __init__(self): ...
    def on_start(self): ...
    async def waits(self): ...
    def yields(self) -> Iterator[int]:
        yield 1


def test_each_mistake_in_a_class_is_named():
    assert [" ".join(text.split()[:4]) for text in problems(bank("data", Wrong))] == [
        "Wrong.missing has no default",
        "the default of Wrong.other",
        "Wrong cannot have an",
        "Wrong.call_timeout is None: use",
        "Wrong.on_start would never run,",
        "Wrong.waits is an `async",
        "Wrong.yields is a generator,",
    ]


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"durable": None}, "needs a folder: add `durable: {dir: data}`"),
        ({"durable": {}}, "`durable` needs `dir`"),
        ({"durable": {"dir": ""}}, "the path of a folder"),
        ({"durable": "data"}, "use a mapping such as {dir: data}"),
        ({"durable": {"dir": "d", "shards": 0}}, "a valid number of shards"),
        ({"durable": {"dir": "d", "copies": 2}}, "copies: use 1, 3 or 5"),
        ({"durable": {"dir": "d", "copies": 3}}, "multiple copies need exactly one record store"),
        (
            {"durable": {"dir": "d", "records_file": "r"}},
            "a single copy does not need a record store",
        ),
        ({"durable": {"dir": "d", "copies": 3, "etcd": {}}}, "at least one etcd member"),
        ({"durable": {"dir": "d", "copies": 3, "etcd": "a:2379"}}, "use a mapping such as"),
        ({"durable": {"dir": "d", "copies": 3, "etcd": {"endpoints": "a"}}}, "a list of URLs"),
        ({"start": otp.Actor}, "requires a subclass of otp.Durable"),
        ({"replicas": 2}, "cannot have `replicas`"),
        ({"args": {"balance": 1}}, "cannot have `args`"),
        ({"restart": "never"}, "always restarted"),
    ],
)
def test_a_mistake_in_the_child_gets_one_error(fields, text):
    child = otp.ChildSpec("a", **{"start": Account, "durable": {"dir": "d"}, **fields})
    (problem,) = problems(otp.Supervisor("root", children=[child]))
    assert text in problem


def test_two_children_cannot_share_a_folder():
    other = otp.ChildSpec("other", Account, durable={"dir": "./data"})
    assert problems(bank("data", Account, other)) == [
        "'accounts' already uses this folder: choose another"
    ]


def test_in_yaml_the_folder_is_relative_to_the_file():
    child = "{id: a, start: 'tests.otp.durable.accounts:Account', durable: {dir: data}}"
    tree = otp.loads(f"{{id: r, children: [{child}]}}", file="/srv/bank/tree.yaml")
    (group,) = encode.tree(tree).children
    assert (group.durable.dir, group.durable.remember) == ("/srv/bank/data", 24 * 3600)
    assert [one.id for one in group.children] == ["records", "0", "1", "2", "3", "front"]


@pytest.mark.parametrize(
    ("cls", "to", "options", "text"),
    [
        (Account, "accounts", {}, "add `key=`"),
        (Account, "accounts", {"key": ""}, "the key is 0 bytes long"),
        (Account, "accounts", {"key": "ä" * 257}, "the key is 514 bytes long; use 1 to 512"),
        (Account, "accounts", {"key": 7}, "the key is of type int"),
        (Account, otp.Via("accounts", ""), {}, "the key is 0 bytes long"),
        (Account, otp.Via("accounts", "a"), {"key": "b"}, "already has a key"),
        (Account, "accounts", {"key": "a", "request_id": ""}, "the request_id is 0 bytes long"),
        (otp.Actor, "actor", {"request_id": "a"}, "only an otp.Durable remembers"),
    ],
)
def test_a_wrong_key_or_request_id_gives_no_handle(cls, to, options, text):
    with pytest.raises((TypeError, ValueError), match=text):
        Handle(HandleOwner(None, None, None, None), cls, to, None, **options)


@pytest.mark.long
def test_a_program_does_not_load_the_store():
    code = (
        "import otp, sys; before = set(sys.modules); otp.Durable\n"
        "print([m for m in before if 'durable' in m or 'copies' in m], 'lmdb' in sys.modules)"
    )
    assert run_python("-c", code).stdout == f"[] False{os.linesep}"
