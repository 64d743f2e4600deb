"""Keys, health, metrics and overdue calls, and the commands that show them."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections import Counter
from subprocess import CompletedProcess

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

import otp
from otp.cli import main
from otp.client.calls.keys import CountShards, Listing, ListKeys
from otp.core.requests import GetMetrics
from otp.durable.backup.lines import lines_of
from otp.durable.cluster.health import CopyStats, shard_health
from otp.durable.requests import BeginImport, DropCall, EndImport, ImportRows, ListOverdue
from otp.durable.rows import Call, Later, State, encode
from otp.durable.state import indexes, operations
from otp.durable.state.indexes import OVERDUE_SECONDS, SortedKeys
from otp.replication import events as r
from otp.telemetry.durable_health import Health
from otp.testing import eventually
from tests.otp.durable.accounts import Account, bank
from tests.otp.durable.memory_shard import MemoryShard
from tests.otp.durable.nodes import WAIT_SECONDS, Nodes
from tests.otp.programs import is_one_line
from tests.support import etcd


def account(node, key="ann", **options):
    return node.ref(Account, "accounts", key=key, timeout=WAIT_SECONDS, **options)


@pytest.fixture
def otp_main(capsys):
    """The `otp` command in this process, without a folder of its own for nodes."""
    return lambda *words: CompletedProcess(words, main.main(words), *capsys.readouterr())


@pytest.fixture
def on(otp_main):
    """Runs the `otp` command for a node."""
    return lambda node, *words: otp_main(*words, "--run-dir", node.run_dir)


def until_status(on, node, text):
    return eventually(
        lambda: text in (done := on(node, "status")).stdout and done, within=WAIT_SECONDS
    )


# ---------------------------------------------------------------- keys


@pytest.mark.long
@given(st.lists(st.text("abé", min_size=1, max_size=3), min_size=30), st.text("abé", max_size=3))
def test_sorted_keys_agree_with_a_set(toggled, after):
    index, expected = SortedKeys(), set()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(indexes, "BUCKET_KEYS_MAX", 2)
        for key in toggled:
            (index.remove if key in expected else index.add)(key)
            expected ^= {key}
            assert index.after(after, 5) == sorted(one for one in expected if one > after)[:5]


def test_keys_are_merged_from_pages_while_they_change(monkeypatch):
    monkeypatch.setattr(operations, "PAGE_KEYS", 2)
    shards = [MemoryShard() for _ in range(3)]
    for shard, names in zip(shards, ("hfdb", "", "acegi"), strict=True):
        for key in names:
            shard.call(key, "deposit", 1)

    def call(to, request, timeout):
        return 3 if isinstance(request, CountShards) else shards[request.shard].operate(request)

    found = Listing("accounts", 1.0).read(call)
    assert next(found) == "a"
    shards[2].call("c", "close")  # the end of its page
    shards[2].call("g", "close")
    shards[0].call("z", "deposit", 1)
    assert "".join(found) == "bcdefhiz"


def test_a_page_of_keys_waits_for_a_majority_and_saves_nothing():
    shard = MemoryShard()
    inputs = shard.step(Call(1, "", encode(ListKeys(0, "")), repeated=True), quorum=False)
    assert (inputs, shard.replies) == ([r.ConfirmRead(1)], [])


def test_keys_and_calls_from_programs_and_from_the_command(grow, folder, on):
    node = grow(bank(folder, shards=2))
    assert on(node, "call", "via:accounts:ann", "deposit", "amount=5").stdout == "5\n"
    for path in ("accounts", "root/accounts"):
        done = on(node, "call", path, "deposit", "amount=5")
        is_one_line(done, 2, "use `otp call via:accounts:KEY deposit amount=5`")
    assert on(node, "call", "via:root/accounts:ann", "read").stdout == "5\n"
    is_one_line(on(node, "call", "via:root/acounts:ann", "read"), 1, "no such process")
    names = ["ann", "a\nb", "Zoë", "bob"]
    assert [account(node, key).deposit(1) for key in names] == [6, 1, 1, 1]
    assert account(node, "nobody").read() == 0

    async def awaited():
        async with otp.AsyncClient(os.path.join(node.run_dir, "mailroom.sock")) as client:
            return [key async for key in client.keys("accounts", timeout=WAIT_SECONDS)]

    assert [*node.keys("accounts", timeout=WAIT_SECONDS)] == asyncio.run(awaited()) == sorted(names)
    assert on(node, "durable", "accounts", "--keys").stdout == 'Zoë\n"a\\nb"\nann\nbob\n'
    with pytest.raises(otp.NoProcess, match="durable child to acounts"):
        next(node.keys("acounts"))
    is_one_line(on(node, "durable", "accounts/0"), 1, "accounts/0 is not a durable child")
    is_one_line(on(node, "durable", "--keys"), 2, "PATH is missing")


# ---------------------------------------------------------------- health

WRITER = CopyStats(writes=True, epoch=2, has_log=True, position=1000, keys=7)
FOLLOWER = CopyStats(epoch=2, has_log=True, position=990, keys=6)
SILENT = CopyStats(is_silent=True)
AWAY = "is not responding"


@pytest.mark.parametrize(
    ("copies", "writer", "problem"),
    [
        ((WRITER, FOLLOWER, FOLLOWER), "a", ""),
        ((SILENT, FOLLOWER, FOLLOWER), "a", ""),
        ((CopyStats(True, 1, True, 990), WRITER, FOLLOWER), "b", ""),
        ((WRITER, SILENT, FOLLOWER), "a", "2 of 3 copies (b is not responding)"),
        ((WRITER, FOLLOWER, CopyStats(position=1000)), "a", "2 of 3 copies (c is catching up)"),
        ((WRITER, FOLLOWER, CopyStats(has_log=True)), "a", "2 of 3 copies (c is catching up)"),
        ((AWAY, FOLLOWER, FOLLOWER), None, "no writer; 2 of 3 copies (a is not responding)"),
        ((WRITER, AWAY, AWAY), None, f"no writer; 1 of 3 copies (b {AWAY}, c {AWAY})"),
    ],
)
def test_what_counts_as_missing(copies, writer, problem):
    shard = shard_health(0, 3, "a", dict(zip("abc", copies, strict=True)))
    assert shard.writer == writer
    assert Health(3, [shard], "").problems() == ([f"shard 0: {problem}"] if problem else [])


@pytest.mark.long
def test_a_problem_of_the_record_store_is_shown_but_is_no_failure(grow, folder, on, monkeypatch):
    node, shards = grow(bank(folder)), [shard_health(0, 1, "a", {"a": WRITER})]
    health = Health(1, shards, "etcd is away")
    monkeypatch.setattr("otp.client.control.durable.ask_health", lambda *_: [health])
    done = on(node, "status")
    line = "root/accounts: etcd is away; check the store, then `otp durable root/accounts`\n"
    assert (done.returncode, done.stdout) == (0, line)
    assert on(node, "status", "--strict").returncode == 3
    for one, value in ((health, 1), (Health(1, shards, ""), 0)):
        assert {m.name: m.value for m in one.metrics("a")}["durable_records_problem"] == value


def test_the_command_and_the_metrics_show_each_shard(grow, folder, on):
    node = grow(bank(folder, shards=2))
    assert [account(node, key).deposit(1) for key in ("ann", "bob", "cid", "dan")] == [1] * 4
    assert until_status(on, node, "all is well").returncode == 0
    (child,) = json.loads(on(node, "durable", "--json").stdout)
    assert (child["path"], child["problems"]) == ("root/accounts", [])
    assert sum(shard["keys"] for shard in child["shards"]) == 4
    _, headings, first, _ = on(node, "durable", "accounts").stdout.splitlines()
    assert headings.split() == ["SHARD", "WRITER", "COPIES", "NODES", "KEYS", "BYTES", "OVERDUE"]
    assert first.split()[-7:-3] == ["1", "of", "1", *child["shards"][0]["complete"]]

    def total(name):
        return sum(one.value for one in node.control.ask(GetMetrics()) if one.name == name)

    names = ("keys", "writer", "complete_copies", "overdue_calls")
    eventually(lambda: [total(f"durable_shard_{name}") for name in names] == [4, 2, 2, 0])

    node.terminate_child("accounts", "1")
    assert until_status(on, node, "root/accounts: shard 1: no writer; 0 of 1").returncode == 3
    node.terminate_child("/", "accounts")
    assert on(node, "status").returncode == 0
    is_one_line(on(node, "durable", "accounts"), 1, "accounts is not running")


class Patient(Account):
    call_timeout = WAIT_SECONDS


@pytest.mark.long
def test_a_shard_that_is_busy_in_a_method_is_not_missing(grow, folder, on, gate, threads):
    node = grow(bank(folder, Patient))
    call = threads.submit(account(node).deposit_at, gate, 1)
    gate.arrived()
    assert on(node, "status").returncode == 0
    assert "(busy)  1 of 1" in on(node, "durable").stdout
    gate.open()
    assert call.result() == 1


# ---------------------------------------------------------------- overdue calls


def test_a_call_is_overdue_after_a_failure_or_a_while():
    shard = MemoryShard()
    for after in (0, 0, 1e10):
        shard.call("ann", "plan", "bob", after, "deposit", 1)
    shard.now = time.time() + 1
    failed, slow = shard.outbox.take(shard.now, shard.last)
    assert shard.operate(ListOverdue(0)) == (0, [])
    shard.table.due_calls.failed(failed.id, "no such process")
    shard.now += OVERDUE_SECONDS
    count, calls = shard.operate(ListOverdue(0))
    assert count == 2
    assert [(c.id, c.error) for c in calls] == [(failed.id, "no such process"), (slow.id, "")]
    assert shard.operate(DropCall(0, failed.id)).method == "deposit"
    assert shard.operate(DropCall(0, failed.id)) is None
    shard.outbox.answered(slow, shard.now)
    assert shard.operate(ListOverdue(0)) == (0, [])
    shard.restart()
    assert shard.table.laters == 1


def test_a_call_to_a_wrong_address_can_be_listed_and_dropped(grow, folder, on, gate):
    node = grow(bank(folder))
    account(node).mail("mialer", gate)

    def overdue():
        return json.loads(on(node, "durable", "accounts", "--overdue", "--json").stdout)["calls"]

    (call,) = eventually(lambda: [one for one in overdue() if one["error"]], within=WAIT_SECONDS)
    assert (call["key"], call["to"], call["method"]) == ("ann", "mialer", "send")
    assert "no such process" in on(node, "durable", "accounts", "--overdue").stdout
    (warning,) = json.loads(on(node, "status", "--json").stdout)["warnings"]
    assert (warning["path"], warning["kind"]) == ("root/accounts", "overdue_call")
    assert warning["since"] > 0
    eventually(lambda: json.loads(on(node, "top", "--json").stdout)["warnings"] == [warning])
    drop = ("durable", "accounts", "--drop", call["id"])
    assert on(node, *drop).stdout == "dropped the call send of key 'ann' to mialer\n"
    assert (overdue(), node.get_state("accounts/0")["later"]) == ([], 0)
    is_one_line(on(node, *drop), 1, "no overdue call with the id")
    assert on(node, "status", "--strict").returncode == 0


# ---------------------------------------------------------------- export and import


def test_an_export_and_an_import_change_the_number_of_shards(grow, folder, on, otp_main):
    node, file = grow(bank(folder)), str(folder.parent / "backup.jsonl")
    assert account(node, request_id="first").deposit(5) == 5
    account(node, "bob").deposit(1)
    account(node).plan("ann", 3600, "deposit", 1)
    is_one_line(otp_main("durable", "--export", str(folder)), 1, "is in use; stop its node")
    node.terminate_child("/", "accounts")
    counts = "keys: 2, request ids: 1, deferred calls: 1\n"
    done = otp_main("durable", "--export", str(folder), "--output", file)
    assert (done.stdout, done.stderr) == (f"exported {counts}", "")
    assert (
        '"key":"ann","fields":{"balance":5,' in otp_main("durable", "--export", str(folder)).stdout
    )

    node.delete_child("/", "accounts")
    node.start_child("/", bank(folder.parent / "new", shards=2).children[0])
    assert on(node, "durable", "accounts", "--import", file).stdout == f"imported {counts}"
    assert account(node, request_id="first").deposit(5) == 5
    assert [account(node, key).read() for key in ("ann", "bob")] == [5, 1]
    assert sum(node.get_state(f"accounts/{n}")["later"] for n in range(2)) == 1
    is_one_line(
        on(node, "durable", "accounts", "--import", file), 1, "already been imported in full"
    )


def test_children_that_call_each_other_are_restored_with_hold(grow, folder, on, otp_main):
    others = {"accounts": "orders", "orders": "accounts"}
    children = [replace(bank(folder / name).children[0], id=name) for name in others]
    node = grow(otp.Supervisor("root", children))
    files = {name: folder.parent / f"{name}.jsonl" for name in others}
    for name, other in others.items():
        body = encode({"type": "deposit", "amount": 1, "otp.later": name})
        later = Later("ann", name, 0.0, f"via:{other}:ann", body, WAIT_SECONDS)
        rows = [State("ann", encode({"balance": 5})), later]
        files[name].write_bytes(b"".join(lines_of(name, rows, Counter())))

    def load(name, file, *words):
        return on(node, "durable", f"root/{name}", "--import", str(files[file]), *words)

    def read(name):
        return node.ref(Account, name, key="ann", timeout=WAIT_SECONDS).read()

    is_one_line(load("orders", "accounts"), 1, 'change `child` on line 1 to "orders"')
    is_one_line(on(node, "durable", "orders", "--hold"), 2, "--hold only works with --import")
    for name in others:
        assert "repeat this command without --hold" in load(name, name, "--hold").stdout
    with pytest.raises(otp.Undecodable, match="an import is not finished"):
        read("accounts")
    assert load("accounts", "accounts").returncode == 0
    eventually(
        lambda: "import is not finished" in on(node, "durable", "accounts", "--overdue").stdout,
        within=WAIT_SECONDS,
    )
    assert load("orders", "orders").returncode == 0
    for name in others:
        eventually(lambda n=name: not node.get_state(f"{n}/0")["later"], within=WAIT_SECONDS)
    assert [*map(read, others)] == [6, 6]
    node.terminate_child("/", "orders")
    assert '"child":"orders"' in otp_main("durable", "--export", str(folder / "orders")).stdout


@pytest.mark.long
def test_calls_and_timers_wait_for_the_end_of_an_import_also_after_a_kill(grow, folder, on):
    def ask(request):
        return node.call("accounts/front", request, timeout=WAIT_SECONDS)

    node = grow(bank(folder))
    body = encode({"type": "deposit", "amount": 1, "otp.later": "id", "otp.timer": True})
    ask(BeginImport(0, "file"))
    ask(ImportRows(0, "file", [Later("ann", "id", 0.0, "", body, 60.0)]))
    node.kill("accounts/0")
    with pytest.raises(otp.Undecodable, match="an import is not finished"):
        account(node).read()
    assert ask(ListOverdue(0)) == (0, [])
    assert until_status(on, node, "shard 0: an import is not finished").returncode == 3
    ask(EndImport(0, "file"))
    eventually(lambda: account(node).read() == 1, within=WAIT_SECONDS)


# ---------------------------------------------------------------- several nodes


@pytest.mark.long
def test_status_says_which_nodes_are_missing(otp_start, folder, on):
    nodes = Nodes(otp_start, folder, shards=2).start("ab")
    a = nodes.running["a"]
    assert until_status(on, a, "only a, b have joined").returncode == 3
    nodes.start("c")
    assert until_status(on, a, "all is well").returncode == 0
    with nodes.frozen("c"):
        assert until_status(on, a, "2 of 3 copies (c is not responding)").returncode == 3
    until_status(on, a, "all is well")
    nodes.kill("bc")
    assert until_status(on, a, "shards 0, 1: no writer; ").returncode == 3


@pytest.mark.long
@pytest.mark.skipif(not etcd.installed(), reason="needs the program `etcd`")
def test_status_needs_no_etcd_even_on_a_node_that_starts_without_it(otp_start, folder, on):
    with etcd.etcd_members(folder.with_name("etcd")) as members:
        nodes = Nodes(otp_start, folder, etcd={"endpoints": members.endpoints}).start("abc")
        nodes.ref("a").deposit(1)
        nodes.complete()
        follower, other = sorted({*"abc"} - {nodes.writer()})
        members.kill()
        nodes.kill(follower)
        assert until_status(on, nodes.running[other], "2 of 3 copies").returncode == 3
        node = nodes.start(follower).running[follower]

        def shows_only_etcd():
            done = on(node, "status")
            return done.returncode == 0 and "record store" in done.stdout

        eventually(shows_only_etcd, within=WAIT_SECONDS)
        assert "record store" in on(node, "durable").stdout


@pytest.mark.long
def test_data_moves_from_three_copies_to_three_others(otp_start, folder, on, otp_main):
    old, file = Nodes(otp_start, folder, shards=2).start("abc"), str(folder / "backup.jsonl")
    names = [f"key{n}" for n in range(10)]
    assert [old.ref("a", key).deposit(5) for key in names] == [5] * 10
    old.complete()
    old.kill("abc")
    assert "may be missing" in otp_main("durable", "--export", str(folder / "a")).stderr
    done = otp_main("durable", "--export", str(folder / "b"), str(folder / "c"), "--output", file)
    assert (done.returncode, done.stderr) == (0, "")

    new = Nodes(otp_start, folder / "new", "xyz", shards=3).start("xyz")
    assert on(new.running["x"], "durable", "accounts", "--import", file).returncode == 0
    new.complete()
    new.kill("x")
    assert list(new.running["y"].keys("accounts", timeout=WAIT_SECONDS)) == names
    assert [new.ref("z", key).read() for key in names] == [5] * 10
