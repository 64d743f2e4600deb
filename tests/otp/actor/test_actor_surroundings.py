"""Actors of another user, in a script, with lazy annotations, and while their mailroom restarts."""

from __future__ import annotations

import asyncio
import os
from fractions import Fraction

import pytest

import otp
from otp.cli.call import parse_request
from otp.testing import eventually
from tests.otp import programs
from tests.otp.actor.actors import Discounted, NoEntry, Order, Shop
from tests.otp.actor.far_workers import Branch
from tests.system.help import restart_mailroom

NOBODY = 65534


@pytest.fixture(scope="module")
def two_users(call_path):
    if os.getuid() != 0:
        pytest.skip("only root can start another user")
    children = [otp.ChildSpec("own", Branch), otp.ChildSpec("other", Branch, user="nobody")]
    with otp.start(otp.Supervisor("root", children=children), log="none") as node:
        yield node


@pytest.mark.long
def test_an_actor_of_another_user_answers_without_pickles(two_users, in_asyncio):
    other = two_users.ref(Branch, "other", timeout=60)
    assert other.uid() == NOBODY
    assert other.price(Order(7)) == Order(7)
    with pytest.raises(otp.Undecodable, match="the result would not"):
        other.cheap()
    with pytest.raises(NoEntry) as info:
        other.fail("a")
    assert info.value.key == "a" and "in fail" in info.value.__notes__[-1]
    stream = other.count(100)
    assert next(stream) == 0
    stream.close()
    assert other.notes() == [0, "closed"]

    async def main(client):
        stream = client.ref(Branch, "other", timeout=600).stalls()
        await anext(stream)
        item = asyncio.ensure_future(anext(stream))
        await asyncio.to_thread(eventually, lambda: two_users.get_state("other")["running"])
        item.cancel()
        await asyncio.wait([item])
        return await client.ref(Branch, "other", timeout=30).notes()

    assert in_asyncio(two_users, main)[-1] == "item cancelled"


@pytest.mark.long
def test_an_actor_of_another_user_calls_without_pickles(two_users):
    other = two_users.ref(Branch, "other", timeout=60)
    assert other.order_at("own", Order(7)) == Order(7)
    assert other.ask("own", "double", 2) == 4
    assert list(other.relay("own", 3)) == [0, 1, 2]
    assert other.key_missing_at("own") == "NoEntry a"
    with pytest.raises(otp.RemoteError, match="the argument order would not"):
        other.order_at("own", Discounted(9, 3))


@pytest.mark.long
@pytest.mark.parametrize(("cls", "concurrency"), [(Shop, 1), (Branch, 2)])
def test_a_new_mailroom_knows_the_open_streams_of_a_pool(otp_start, cls, concurrency):
    workers = otp.Pool("pool", cls, size=2, args={"concurrency": concurrency})
    node = otp_start(otp.Supervisor("root", children=[workers]))
    pool, impatient = node.ref(cls, "pool", timeout=60), node.ref(cls, "pool", timeout=0.2)

    def fill():
        streams = [pool.pids() for _ in range(2 * concurrency)]
        pids = [next(stream) for stream in streams]
        assert [pids.count(pid) for pid in set(pids)] == [concurrency] * 2
        return streams, pids

    streams, pids = fill()
    restart_mailroom(node)
    assert [next(stream) for stream in streams] == pids
    with pytest.raises(otp.CallTimeout):
        impatient.pid()
    streams[0].close()
    assert {pool.pid() for _ in range(4)} == {pids[0]}
    for stream in streams:
        stream.close()
    streams, _ = fill()
    with pytest.raises(otp.CallTimeout):
        impatient.pid()


SCRIPT = """\
from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import otp
from otp.cli.main import main


@dataclass
class Item:
    cents: int


class SoldOut(Exception):
    def __init__(self, item: Item) -> None:
        super().__init__(f"no more for {item.cents}")
        self.item = item


class Stock(otp.Actor):
    def double(self, item: Item) -> Item:
        assert type(item) is Item
        return Item(2 * item.cents)

    def take(self, item: Item) -> Iterator[Item]:
        yield item
        raise SoldOut(item)


class Buyer(otp.Actor):
    async def buy(self, item: Item) -> list[Item]:
        stock = self.otp.aio_ref(Stock, "stock", timeout=60)
        items = [await stock.double(item)]
        try:
            async for taken in stock.take(item):
                items.append(taken)
        except SoldOut as error:
            items.append(error.item)
        return items


if __name__ == "__main__":
    children = [otp.ChildSpec("stock", Stock), otp.ChildSpec("buyer", Buyer)]
    with otp.start(otp.Supervisor("root", children=children), log="none") as node:
        stock = node.ref(Stock, "stock", timeout=60)
        assert stock.double(Item(1)) == Item(2)
        try:
            list(stock.take(Item(3)))
        except SoldOut as error:
            assert error.item == Item(3)
            print(error)
        assert node.ref(Buyer, "buyer", timeout=60).buy(Item(4)) == [Item(8), Item(4), Item(4)]
        main(["call", "stock", "double", 'item={"cents": 5}', "--run-dir", node.run_dir])
"""


@pytest.mark.long
def test_an_actor_in_a_script_uses_the_classes_of_the_script(tmp_path):
    programs.write(tmp_path, stock_py=SCRIPT)
    done = programs.run_python("stock.py", cwd=tmp_path, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == 'no more for 3\n{"cents":10}\n'


def test_annotations_may_name_a_class_that_only_type_checkers_import(one):
    from tests.otp.actor.lazy_annotations import Halver

    node, halver = one(Halver)
    assert halver.half(Fraction(1, 3)) == Fraction(1, 6)
    assert list(halver.halves(Fraction(1, 3))) == [Fraction(1, 6)]
    assert node.call("shop", parse_request(["half", "number=3"]), timeout=60) == 1.5
