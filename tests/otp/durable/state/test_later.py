"""`self.otp.later`: timers, and calls to others."""

from __future__ import annotations

import time
from decimal import Decimal
from typing import Any

import pytest

import otp
from otp.durable.rows import Answer, Call, Later, Remembered
from otp.durable.state import commands, outbox, table
from otp.testing import eventually
from tests.otp.durable.accounts import Account, Item, Mail, Mailer, MailServer, NoMoney, bank
from tests.otp.durable.memory_shard import MemoryShard
from tests.support.errors import raises

SECONDS = 60
DAY = 24 * 3600


class Note(otp.Request[None]):
    value: Any


class Notebook(otp.Actor):
    def note(self, value: Any) -> None: ...


@pytest.fixture
def shard():
    return MemoryShard()


def due(shard, after=0.0):
    shard.clock += after
    return shard.outbox.take(time.time() + after, shard.commands.commit)


def deliver(shard, later):
    shard.number += 1
    key = later.to.rpartition(":")[2] or later.key
    return shard.send(Call(shard.number, key, later.body))


# ---------------------------------------------------------------- without processes


def test_a_unit_test_sees_the_calls():
    account = Account(balance=5)
    account.transfer("bob", 3)
    assert account.otp.calls == [(otp.Via("accounts", "bob"), "deposit", {"amount": 3}, 0)]


def test_a_unit_test_sees_the_arguments_as_they_were_sent():
    context, item = Account().otp, Item("a", {"new"})
    context.later(Account, "accounts", key="bob").add(item)
    item.tags.clear()
    assert context.calls[0][2] == {"item": Item("a", {"new"})}


@pytest.mark.parametrize(
    ("use", "text"),
    [
        (lambda later: later(int, "a"), "is not an otp.Durable, otp.Actor or otp.GenServer"),
        (lambda later: later(Account, "a"), "add `key=`"),
        (lambda later: later(Mailer, "a", after="1h"), "`after` is '1h'"),
        (lambda later: later(Mailer, "a", retry=3), "use True or False"),
        (lambda later: later(Mailer, "a", name=""), "the name is 0 bytes"),
        (lambda later: later(Mailer, "a", after=float("nan")), "`after` is nan"),
        (lambda later: later(Mailer, "<1.2@local>"), "use a path or a name"),
        (lambda later: later(Mailer, "a").post(), "has no public method 'post'"),
        (lambda later: later(Mailer, "a").lines(), "is a generator"),
        (lambda later: later(Mailer, "a").send(), "missing a required argument"),
        (lambda later: later(Mailer, "a").send(Item("a", set())), "gate would not be read"),
        (lambda later: later(MailServer, "a").call("text"), "str cannot be saved"),
        (lambda later: later(MailServer, "a").call(Mail(object())), "Mail cannot be saved"),
        (lambda later: later(MailServer, "a").call(Note(Decimal(1))), "Note cannot be saved"),
        (lambda later: later(MailServer, "a@b").call(Note([(1, 2)])), "Note cannot be saved"),
        (lambda later: later(Notebook, "a").note(Decimal(1)), "value would not be read"),
    ],
)
def test_a_wrong_call_is_refused_in_the_method(use, text):
    context = Account().otp
    with pytest.raises((TypeError, ValueError, AttributeError), match=text):
        use(context.later)
    assert context.calls == []


def test_a_call_is_saved_with_the_change_and_made_after_its_commit(shard):
    with pytest.raises(NoMoney):
        shard.call("ann", "transfer", "bob", 3)
    assert shard.table.laters == 0
    shard.call("ann", "deposit", 5)
    shard.step(shard.new_call("ann", "transfer", "bob", 3), quorum=False)
    assert due(shard) == []
    shard.commands.committed(shard.last)
    assert [later.to for later in due(shard, 1)] == ["via:accounts:bob"]
    assert due(shard, 1) == []


def test_a_durable_key_gets_a_call_once(shard):
    shard.call("ann", "plan", "bob", 0, "deposit", 3)
    for _ in range(2):
        shard.restart()
        (later,) = due(shard)
        deliver(shard, later)
    shard.outbox.answered(later, time.time())
    assert shard.call("bob", "read") == 3
    shard.restart()
    assert (due(shard), shard.table.laters) == ([], 0)


def test_a_timer_survives_a_restart_and_runs_once(shard):
    shard.call("ann", "plan", "ann", DAY, "deposit", 3)
    shard.restart()
    assert due(shard, DAY - SECONDS) == []
    (timer,) = due(shard, DAY)
    deliver(shard, timer)
    shard.now += 10 * DAY
    shard.restart()
    deliver(shard, timer)
    assert (shard.call("ann", "read"), shard.table.laters) == (3, 0)


def test_pauses_grow_to_a_minute(shard):
    shard.call("ann", "plan", "bob", 0, "deposit", 3)
    now, pauses = time.time(), []
    for _ in range(12):
        (later,) = shard.outbox.take(now, shard.last)
        shard.outbox.repeat(later)
        assert shard.outbox.take(now, shard.last) == []
        pauses.append(round(shard.outbox.seconds_to_wait(now), 1))
        shard.clock += 61
    assert pauses[:3] + pauses[-3:] == [0.1, 0.2, 0.4, 51.2, 60, 60]


def test_delete_drops_timers_also_one_that_is_on_its_way(shard):
    shard.call("ann", "deposit", 5)
    shard.call("ann", "plan", "ann", 0, "deposit", 1)
    shard.call("ann", "plan", "ann", DAY, "deposit", 1)
    (on_its_way,) = due(shard)
    shard.call("ann", "plan_and_close", "bob")
    deliver(shard, on_its_way)
    shard.outbox.answered(on_its_way, time.time())
    shard.restart()
    assert shard.table.keys == 0
    assert [later.to for later in due(shard, DAY)] == ["via:accounts:bob"]


def test_a_slow_receiver_delays_no_timer(shard, gate, monkeypatch):
    monkeypatch.setattr(outbox, "SENT_TO_ONE_MAX", 2)
    for _ in range(4):
        shard.call("ann", "mail", "mailer", gate)
    shard.call("ann", "plan", "ann", 0, "read")
    calls = due(shard)
    assert [later.to for later in calls] == ["mailer", "mailer", ""]
    shard.outbox.answered(calls[0], time.time())
    assert len(due(shard)) == 1


@pytest.mark.long
def test_calls_for_later_are_limited(shard, monkeypatch):
    for count, size in ((1001, 0), (2, 600_000)):
        with raises(ValueError, "1000 calls", "1048576 bytes"):
            shard.call("ann", "plan_many", count, size)
    monkeypatch.setattr(commands, "TIMERS_MAX", 3)
    monkeypatch.setattr(commands, "LATERS_MAX", 4)
    shard.call("ann", "plan_many", 3, 0)
    with raises(otp.Overloaded, "3 timers", to="ann"):
        shard.call("ann", "plan_many", 1, 0)
    with raises(otp.Overloaded, "4 deferred", to="bob"):
        shard.call("bob", "plan_many", 2, 0)
    assert shard.table.laters == 3


def test_sweeps_keep_each_open_call_once_and_forget_dropped_timers(shard, monkeypatch):
    monkeypatch.setattr(outbox, "WINDOW_FIRST", 64)
    monkeypatch.setattr(table, "LOG_BYTES_MIN", 1)
    monkeypatch.setattr(table, "LOG_FACTOR", 0)
    monkeypatch.setattr(table, "SWEEP_BYTES", 1)
    shard.call("bob", "plan", "bob", 2 * DAY, "read")
    shard.call("bob", "close")
    sent = []
    for number in range(30):
        shard.call("ann", "plan", "bob", DAY * (number % 2), "read")
        sent += due(shard)
    assert shard.first > 0
    sent += due(shard, DAY)
    assert len(sent) == len({later.id for later in sent}) == 30
    assert shard.outbox.seconds_to_wait(0) == float("inf")
    shard.restart()
    assert len(due(shard, DAY)) == 30


# ---------------------------------------------------------------- on a node


def account(node, key="ann"):
    return node.ref(Account, "accounts", key=key, timeout=SECONDS)


def wait_for(condition):
    eventually(condition, within=SECONDS, ignoring=(otp.NoProcess, otp.ServerDown))


def test_transfers_and_timers_on_a_node_and_the_exception_of_a_receiver(otp_start, folder, capfd):
    node = otp_start(bank(folder))
    account(node).deposit(5)
    account(node).transfer("bob", 3)
    account(node).plan("ann", 0.05, "deposit", 10)
    account(node).plan("eve", 0, "withdraw", 1)
    wait_for(lambda: node.get_state("accounts/0")["later"] == 0)
    assert (account(node).read(), account(node, "bob").read()) == (12, 3)
    output = capfd.readouterr().err
    assert "the call of key 'ann' to via:accounts:eve raised an exception" in output
    assert "NoMoney: eve lacks 1" in output


def test_actors_pools_and_servers_get_a_call_at_least_once(grow, folder, gate):
    others = otp.Pool("pool", Mailer, size=1), otp.ChildSpec("server", MailServer)
    node = grow(bank(folder, Account, *others))
    gates = {to: gate.another(to) for to in ("actor", "pool", "server")}
    for to, one in gates.items():
        account(node).mail(to, one)
    node.start_child("/", otp.ChildSpec("actor", Mailer))
    for to, one in gates.items():
        one.arrived()
        node.kill("pool/0" if to == "pool" else to)
        one.arrived(2)
    with node.expect(otp.ChildExited, "root/accounts/0", timeout=60):
        node.kill("accounts/0")
    for one in gates.values():
        one.open()
    wait_for(lambda: node.get_state("accounts/0")["later"] == 0)


@pytest.mark.long
def test_a_timer_that_crashes_its_shard_does_not_stop_it(grow, folder, gate):
    node = grow(bank(folder, child={"rlimits": {"core": 0}}))
    account(node).plan_segfault(gate)
    gate.arrived(3)
    wait_for(lambda: account(node, "bob").read() == 0)
    wait_for(lambda: account(node).close() is None)
    wait_for(lambda: node.get_state("accounts/0")["later"] == 0)


def test_a_slow_receiver_gets_no_more_calls_than_it_answers_in_time():
    rows = table.Table(0, 60.0)
    for number in range(200):
        rows.write(Later("key", str(number), 0.0, "mailer", b"", 60.0))
    box, waiting, now, longest = outbox.Outbox(rows, lambda: now), [], 0.0, 0.0
    while rows.laters:
        waiting += [(later, now) for later in box.take(now, 1)]
        now += 2.8  # four shards share a receiver that needs 0.7 s
        later, sent_at = waiting.pop(0)
        longest = max(longest, now - sent_at)
        box.answered(later, now)
    assert longest < 30


def test_a_quick_receiver_soon_gets_many_calls_at_a_time():
    rows = table.Table(0, 60.0)
    for number in range(200):
        rows.write(Later("key", str(number), 0.0, "mailer", b"", 60.0))
    box, counts = outbox.Outbox(rows, float), []
    for _ in range(6):
        counts.append(len(calls := box.take(0.0, 1)))
        for later in calls:
            box.answered(later, 0.0)
    assert counts == [2, 4, 8, 16, 32, 64]


@pytest.mark.long
def test_the_id_of_a_call_outlasts_a_long_stop_of_its_receiver():
    rows = table.Table(0, 60.0, started=1e6)
    rows.write(Remembered("key", "call", 0.0, b"", Answer()))
    rows.expire(1e6 + 1)
    assert rows.remembered("key", "call", 1e6 + 1)
    assert not rows.remembered("key", "call", 1e6 + table.LATER_ID_SECONDS_MIN)
