"""A singleton or key has the same address on all nodes, for each kind of sender and message."""

import asyncio
import os
import signal
from datetime import timedelta

import pytest

import otp
from otp.testing import eventually
from tests.system.singletons.nodes import NAMES, WAIT_SECONDS_MAX, three_nodes
from tests.system.singletons.notebooks import DAY, Notebook, Reminder, Visitor, Where

pytestmark = pytest.mark.long

MODULE = Notebook.__module__
BOOK = {"start": f"{MODULE}:Notebook"}
CHILDREN = [
    {"id": "visitor", "start": f"{MODULE}:Visitor"},
    {"id": "reminders", "start": f"{MODULE}:Reminder", "durable": {"dir": "data"}},
    {"id": "book", **BOOK, "name": "diary", "singleton": True},
    {"id": "pool", **BOOK, "pool": {"size": 1}, "singleton": True},
    {"id": "keys", **BOOK, "per_key": {"idle": "1h"}, "singleton": True},
    {
        "id": "team",
        "singleton": True,
        "children": [{"id": "early", **BOOK}, {"id": "keys", **BOOK, "per_key": {"idle": "1h"}}],
    },
]
KEY = "via:keys:ann@example.org"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with three_nodes(tmp_path_factory.mktemp("to"), *CHILDREN, lease=None) as nodes:
        yield nodes


def ref(node, to, cls=Notebook):
    return node.ref(cls, to, timeout=WAIT_SECONDS_MAX)


def where(node, to):
    return node.call(to, Where(), timeout=WAIT_SECONDS_MAX)


def standby(nodes, to):
    return NAMES.replace(where(nodes["a"], to), "")[0]


def test_casts_from_before_the_first_board_arrive(nodes):
    days = []

    def have_all_arrived():  # a node accepts clients before its visitor has started and cast
        days.extend(ref(nodes["a"], "team/early").read())
        return len(days) >= len(NAMES)

    eventually(have_all_arrived, within=WAIT_SECONDS_MAX)
    assert days == [DAY] * len(NAMES)


@pytest.mark.parametrize("to", ["book", "diary", "pool", KEY, "via:team/keys:x"])
def test_calls_casts_and_streams_are_alike_on_all_nodes(nodes, to):
    assert len({where(nodes[name], to) for name in NAMES}) == 1
    for name in NAMES:
        book = ref(nodes[name], to)
        book.note.cast(DAY)
        assert list(book.read()) == [DAY]
        assert ref(nodes[name], "visitor", Visitor).write(to) == [DAY]
        with pytest.raises(otp.Undecodable, match="the argument day"):
            book.note.cast(Notebook)
        with pytest.raises(otp.Undecodable, match="address instead of a handle"):
            book.note(book)
        with pytest.raises(otp.Undecodable, match="the result"):
            book.untyped()


def test_asyncio_casts_cancels_and_opens_lanes(nodes):
    async def use(name):
        async with otp.AsyncClient(f"{nodes[name].run_dir}/mailroom.sock") as client:
            book = ref(client, "book")
            await book.note.cast(DAY)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(client.ref(Notebook, "book", timeout=3600).hang(), 0.05)
            assert [day async for day in book.read()] == [DAY]
            async with await client.lane("book") as lane:
                return await lane.call(Where())

    assert {asyncio.run(use(name)) for name in NAMES} == {where(nodes["a"], "book")}


def test_whereis_lanes_and_the_command_find_the_holder(nodes):
    for name in NAMES:
        holder = where(nodes[name], "book")
        assert nodes[name].whereis("diary").endswith(f"@{holder}>")
        assert ref(nodes[name], "visitor", Visitor).over_lane("book") == holder
        with nodes[name].lane("book") as lane:
            assert lane.call(Where()) == holder
        with pytest.raises(otp.NoProcess):
            ref(nodes[name], "team/typo").node()
    done = nodes.command(standby(nodes, "book"), "call", "root/book", "node")
    assert done.stdout.strip('"\n') == holder


def test_a_deferred_call_reaches_the_holder(nodes):
    node = nodes[standby(nodes, "book")]
    ref(node, "via:reminders:x", Reminder).remind("book")
    assert eventually(lambda: list(ref(node, "book").read()), within=WAIT_SECONDS_MAX) == [DAY]


@pytest.mark.parametrize("to", ["book", KEY])
def test_monitors_links_and_exit_signals(nodes, to):
    node = nodes[standby(nodes, to)]
    where(node, to)
    visitor = ref(node, "visitor", Visitor)
    visitor.watch(to)
    visitor.kill(to)
    eventually(lambda: len(visitor.seen()) == 2, within=WAIT_SECONDS_MAX)
    assert visitor.seen() == ["Down killed", "Exit killed"]


def test_running_senders_learn_of_an_added_singleton(nodes):
    book = ref(nodes["a"], "added")
    where(nodes["a"], "book")  # connects before the reload
    nodes.trees["a"]["children"].append({"id": "added", **BOOK, "singleton": True})
    nodes.write_tree("a")
    done = nodes.command("a", "reload", "tree.yaml")
    assert done.returncode == 0, done.stdout
    book.note.cast(DAY)
    assert ref(nodes["a"], "visitor", Visitor).write("added") == [DAY, DAY]


def test_a_new_mailroom_knows_the_holders(nodes):
    holder = where(nodes["a"], "book")
    other = standby(nodes, "book")
    for name in (holder, other):
        (mailroom,) = (row for row in nodes[name].processes() if row.type == "mailroom")
        os.kill(mailroom.pid, signal.SIGKILL)
        lost = (otp.Disconnected, otp.NodeDown)
        found = eventually(
            lambda: where(nodes[other], "book"), within=WAIT_SECONDS_MAX, ignoring=lost
        )
        assert found == holder


def test_casts_wait_in_order_while_a_singleton_runs_nowhere(nodes):
    holder = where(nodes["a"], "pool")
    sender, taker = NAMES.replace(holder, "")
    for name in (sender, taker, holder):
        assert nodes.command(name, "stop", "pool").returncode == 0
    days = [DAY + timedelta(number) for number in range(50)]
    pool = ref(nodes[sender], "pool")
    for day in days:
        pool.note.cast(day)
    assert nodes.command(taker, "start", "pool").returncode == 0
    assert list(pool.read()) == days
