"""Handles as arguments and results."""

from __future__ import annotations

import asyncio
import copy
import pickle
import subprocess
import sys

import pytest

import otp
from otp.core import codec, pickling
from otp.core.messages import wire_address
from otp.tasks import log_values
from otp.testing import DurableKit, eventually
from otp.values.type_check import type_problem
from tests.otp.actor import handle_users
from tests.otp.actor.actors import Shop
from tests.otp.actor.handle_users import Account, Ask, Asker, AsyncClerk, Broken, Clerk
from tests.support.errors import raises
from tests.system.help import restart_mailroom


@pytest.fixture(scope="module")
def call_path():
    """A handle is no scalar, so it never takes the short path."""
    return "short"


@pytest.fixture
def two(start):
    """Returns a node, and its handles of a shop and a clerk."""
    node = start(otp.ChildSpec("shop", Shop), otp.ChildSpec("clerk", Clerk))
    return node, node.ref(Shop, "shop", timeout=60), node.ref(Clerk, "clerk", timeout=60)


def test_a_handle_is_an_argument_or_a_result_and_survives_a_restart(two):
    node, shop, clerk = two
    clerk.keep(shop)
    returned = clerk.handle_of("shop")
    [streamed] = clerk.handles_of("shop")
    [echoed] = clerk.echo({"in": [shop]})["in"]
    assert clerk.read(shop) == [0, 1, 2]

    before = shop.pid()
    with node.expect(otp.ChildStarted, "root/shop"):
        node.kill("shop")

    assert shop.pid() != before
    assert {clerk.use_kept("pid"), returned.pid(), streamed.pid(), echoed.pid()} == {shop.pid()}
    assert not clerk.has_client()  # it has used its own connection


def test_pools_keys_and_options_travel_with_a_handle(start, gate):
    node = start(
        otp.Pool("pool", Shop, size=1), otp.PerKey("shops", Shop), otp.ChildSpec("clerk", Clerk)
    )
    clerk = node.ref(Clerk, "clerk", timeout=60)
    for handle in (
        node.ref(Shop, "pool", timeout=60),
        node.ref(Shop, "shops", key="ann", timeout=60),
        node.ref(Shop, "shops", key="bob", timeout=60, direct=True),
    ):
        clerk.keep(handle)
        assert clerk.use_kept("pid") == handle.pid()

    with raises(otp.CallTimeout, seconds=0.01):
        clerk.echo(node.ref(Shop, "pool", timeout=0.01)).wait(gate)
    gate.open()


def test_a_key_with_an_at_sign_is_on_this_node():
    handle = otp.Client("mailroom.sock").ref(Shop, "shop")  # it never connects
    assert codec.dump([handle], "here", wire_address(otp.Via("shops", "ann@example.org")))
    with raises(TypeError, "send its address"):
        codec.dump([handle], "here", "shop@there")


def test_a_returned_handle_shares_the_connection_of_the_program(two):
    node, _, clerk = two
    assert clerk.handle_of("shop").pid._caller.call == node.client.call
    direct = clerk.echo(node.ref(Shop, "shop", direct=True))
    assert direct.pid._caller.call == node.client._call_directly


def test_tasks_servers_and_children_take_handles(start):
    node = start(
        otp.ChildSpec("shop", Shop), otp.ChildSpec("asker", Asker), otp.task_supervisor("tasks")
    )
    shop = node.ref(Shop, "shop", timeout=60)

    assert node.call("asker", Ask(shop), timeout=60) == shop.pid()
    assert node.start_task(handle_users.use, shop, "echo", shop).result(60).pid() == shop.pid()
    once = otp.ChildSpec("once", handle_users.note_once, args={"shop": shop}, restart="temporary")
    node.start_child("/", once)
    eventually(lambda: shop.notes() == ["from a function"])


def test_a_thread_cannot_call_through_the_worker_but_a_fork_has_its_own_connection(two):
    _, shop, clerk = two
    with raises(RuntimeError, "main thread"):
        clerk.use_in_thread(shop)
    clerk.use_in_fork(shop)
    assert shop.notes() == ["from a fork"]


@pytest.mark.long
def test_an_asyncio_handle_needs_a_running_loop(two, start, in_asyncio):
    node, shop, clerk = two
    start(otp.ChildSpec("async", AsyncClerk), otp.task_supervisor("tasks"))
    pid = shop.pid()

    async def main(client):
        awaited, other = (client.ref(AsyncClerk, to, timeout=60) for to in ("shop", "async"))
        assert await other.use_awaited(awaited, "pid") == pid
        assert not await other.has_client()
        returned = await other.async_handle_of("shop")
        assert await returned.pid() == pid
        assert returned.pid._caller.call == client.call
        return returned

    returned = in_asyncio(node, main)

    clerk.keep(returned)
    with raises(RuntimeError, "asyncio", "blocking handle"):
        clerk.use_kept("pid")
    assert node.start_task(handle_users.use_awaited, returned, "pid").result(60) == pid

    async def alone():
        assert await returned.pid() == pid
        return returned.pid._caller.call.__self__

    first, second = asyncio.run(alone()), asyncio.run(alone())
    assert first is not second
    assert first._connection is None  # the end of its loop has closed it


@pytest.mark.long
def test_a_handle_reaches_its_own_node_from_another_also_after_the_mailroom_restarts(otp_start):
    children = [otp.ChildSpec("shop", Shop), otp.ChildSpec("clerk", AsyncClerk)]
    home, other = (otp_start(otp.Supervisor("root", children=children)) for _ in range(2))
    shop = home.ref(Shop, "shop", timeout=60)
    near, far = (node.ref(AsyncClerk, "clerk", timeout=60) for node in (home, other))
    pid = shop.pid()

    for clerk in (near, far):
        clerk.keep(shop)
        assert clerk.use_kept("pid") == pid
    restart_mailroom(home)

    assert (near.use_kept("pid"), far.use_kept("pid")) == (pid, pid)
    assert far.use_awaited(near.async_handle_of("shop"), "pid") == pid


SCRIPT = """
import threading
import otp

class Counter(otp.Actor):
    total = 0

    def add(self, n):
        self.total += n
        return self.total

def add(handle, n):
    return handle.add(n), handle

def keep(handle):
    global counter
    counter = handle

def use_global():
    return counter.add(0)

def use_list():
    return handles[0].add(0)

def use_class():
    return Holder.handle.add(0)

def use_local():
    return vars(local)

children = [otp.ChildSpec("a", Counter), otp.ChildSpec("b", Counter)]
with otp.start(otp.Supervisor("root", children=children)) as node:
    counter, other = (node.ref(Counter, to, timeout=60) for to in "ab")
    handles = [node.ref(Counter, "a")]
    local = threading.local()
    local.handle, local.number = counter, 1

    class Holder:
        handle = node.ref(Counter, "a")

    with otp.Executor(1, initializer=keep, initargs=(other,)) as executor:
        total, back = executor.submit(add, counter, 5).result()
        print(total, back.add(1), executor.submit(use_global).result())
        print(executor.submit(use_local).result())
        for function in (use_list, use_class):
            print("send its address" in str(executor.submit(function).exception()))
"""


@pytest.mark.long
def test_an_executor_takes_a_handle_as_an_argument_but_not_in_a_variable(tmp_path):
    (script := tmp_path / "script.py").write_text(SCRIPT)
    done = subprocess.run(
        [sys.executable, script], check=False, capture_output=True, text=True, timeout=120
    )
    assert done.stdout.splitlines() == ["5 6 0", "{'number': 1}", "True", "True"], done.stderr


def test_only_messages_take_a_handle(two):
    _, shop, clerk = two
    for handle in (shop, clerk.echo(shop)):
        for save in (pickle.dumps, copy.copy, copy.deepcopy, log_values.dump):
            with raises(TypeError, "send its address"):
                save(handle)
    with raises(TypeError, "send the handle"):
        pickling.dumps(clerk.echo)
    with pytest.raises(Broken) as caught:
        clerk.fail_with_handle()
    assert caught.value.code == 7
    assert not hasattr(caught.value, "shop")


def test_durable_actors_and_request_ids_are_refused():
    client = otp.Client("mailroom.sock")  # it never connects
    kit = DurableKit({"accounts": Account})
    account = kit.ref(Account, "accounts", key="ann")

    with raises(otp.Undecodable, "the argument value", "address"):
        account.take(client.ref(Shop, "shop"))
    assert "address" in type_problem(list[Shop]).remedy
    with raises(TypeError, "request_id"):
        pickling.dumps(client.ref(Account, "accounts", key="ann", request_id="1"))
    with raises(TypeError, "send its address"):
        pickling.dumps(account)  # it has no node
