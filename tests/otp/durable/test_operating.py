"""Failed calls, checks, states, erasure and backups, through the command and a real node."""

import asyncio
import json
import resource
import zipfile
from collections import Counter
from functools import partial

import pytest

import otp
from otp.client.calls.keys import Listing, ListStates
from otp.client.nodes.control_connection import ControlConnection
from otp.core.requests import GetChildSpec
from otp.durable.backup import archive
from otp.durable.backup.lines import lines_of, rows_in
from otp.durable.requests import BeginImport, EndImport, ImportRows, ReadSnapshot, TakeSnapshot
from otp.durable.rows import NEVER, Answer, Later, Remembered, State, encode
from otp.durable.state import operations, snapshots
from otp.testing import eventually
from tests.otp.durable.accounts import Account, Changed, Item, bank
from tests.otp.durable.commands import durable, files_with, on
from tests.otp.durable.memory_shard import MemoryShard
from tests.otp.durable.nodes import WAIT_SECONDS, Nodes
from tests.otp.durable.test_inspection import account
from tests.otp.programs import is_one_line

SECRET = "secret@example.org"
wait_for = partial(eventually, within=WAIT_SECONDS)


def warnings(node):
    return [one.kind for one in node.status().warnings]


def test_a_failed_call_is_a_warning_until_it_is_retried_or_dropped(grow, folder):
    node = grow(bank(folder, shards=2))
    for key in ("bob", "cy"):
        account(node).plan(key, 0, "withdraw", 3)

    def failed():
        return json.loads(durable(node, "accounts", "--failed", "--json"))["calls"]

    wait_for(lambda: len(failed()) == 2)
    assert '{"amount":3}' in durable(node, "accounts", "--failed")
    assert (on(node, "status").returncode, warnings(node)) == (0, ["failed_call"])
    is_one_line(on(node, "durable", "accounts", "--retry", "x"), 1, "no failed call has the id")
    is_one_line(on(node, "durable", "accounts", "--erase", "ann"), 1, "nothing was erased")
    account(node, "bob").deposit(10)
    assert durable(node, "accounts", "--retry", "withdraw") == "retrying 2 failed calls\n"
    wait_for(lambda: account(node, "bob").read() == 7 and failed())
    assert durable(node, "accounts", "--drop", "withdraw") == "dropped 1 failed call\n"
    assert warnings(node) == []


@pytest.mark.long
def test_states_can_be_read_and_checked(grow, folder):
    node = grow(bank(folder, shards=2))
    for amount, key in enumerate("cab", 1):
        account(node, key).deposit(amount)

    async def awaited():
        async with otp.aio.connect(run_dir=node.run_dir) as other:
            return [one.otp.key async for _, one in other.states(Account, "accounts", after="a")]

    assert [(k, one.balance) for k, one in node.states(Account, "accounts")] == [
        *zip("abc", (2, 3, 1), strict=True)
    ]
    assert asyncio.run(awaited()) == ["b", "c"]
    with pytest.raises(otp.Undecodable, match="pass after='a'"):
        list(node.states(Changed, "accounts"))
    check = partial(on, node, "durable", "accounts", "--check")
    assert "fits all data (states: 3" in check(f"{Account.__module__}:Account").stdout
    refused = check(f"{Account.__module__}:Changed")
    assert refused.returncode == 1
    assert "and 2 more: Changed cannot read" in refused.stdout
    is_one_line(check("absent:Class"), 1, "there is no module")


def test_large_states_come_in_short_pages(monkeypatch):
    monkeypatch.setattr(operations, "PAGE_BYTES", 1)
    shard = MemoryShard()
    for key in "abc":
        shard.call(key, "deposit", 1)

    def call(to, request, timeout):
        return shard.operate(request) if isinstance(request, ListStates) else 1

    assert shard.operate(ListStates(0, "")).keys == ["a"]
    assert [key for key, _ in Listing("accounts", 1, Account).read(call)] == [*"abc"]


# ---------------------------------------------------------------- erasure


def test_an_erased_value_is_in_no_file_and_no_backup(grow, folder, tmp_path):
    node = grow(bank(folder))
    account(node, "bob").deposit(1)
    account(node).plan("ann", 1e6, "set", "note", SECRET)
    account(node, request_id="r").add(Item(SECRET, set()))
    assert files_with(folder, SECRET)
    (folder / "shard-0~damaged").mkdir()
    assert "shard-0~damaged on" in durable(node, "accounts", "--erase", "ann")
    assert files_with(folder, SECRET) == []
    with pytest.raises(otp.Undecodable, match="--erase"):
        account(node, request_id="r").add(Item(SECRET, set()))
    durable(node, "--backup", tmp_path / "all.zip")
    with zipfile.ZipFile(tmp_path / "all.zip") as backup:
        rows = list(rows_in(backup.read("accounts.jsonl").splitlines(), "accounts"))
    assert SECRET.encode() not in encode(rows)
    node.kill("accounts/0")
    assert list(node.keys("accounts", timeout=WAIT_SECONDS)) == ["bob"]


@pytest.mark.long
def test_a_copy_that_is_down_or_cannot_write_finishes_the_erasure_later(otp_start, folder):
    nodes = Nodes(otp_start, folder).start("abc")
    nodes.ref("a").set("note", SECRET)
    nodes.ref("a", "bob").deposit(1)
    wait_for(lambda: len(files_with(folder, SECRET)) == 3)
    nodes.complete()
    nodes.kill("c")
    (obstacle := folder / "b/shard-0/restored").touch()  # the new file cannot be created
    a = nodes.running["a"]
    is_one_line(on(a, "durable", "accounts", "--erase", "ann"), 1, "node b cannot rewrite its file")
    assert "unfinished_erasure" in warnings(a)
    assert nodes.ref("b", "bob").deposit(1) == 2
    nodes.kill("b")
    obstacle.unlink()
    nodes.start("bc")
    wait_for(lambda: not files_with(folder, SECRET), ignoring=(FileNotFoundError,))
    wait_for(lambda: on(a, "status", "--strict").returncode == 0)


# ---------------------------------------------------------------- backups


def test_a_paused_shard_runs_no_call_and_resumes_by_itself():
    shard = MemoryShard()
    shard.call("ann", "deposit", 1)
    id, _ = shard.operate(TakeSnapshot(0, pause=True))
    shard.step(shard.new_call("bob", "deposit", 1))
    assert shard.replies == []
    shard.clock += snapshots.PAUSE_SECONDS_MAX
    shard.step()
    assert shard.replies.pop()
    assert shard.commands.snapshots.resume(id) is None
    assert [row.key for row in shard.operate(ReadSnapshot(0, id, 0))[0]] == ["ann"]


def test_no_id_expires_until_the_whole_restore_has_ended():
    shard = MemoryShard()
    shard.operate(BeginImport(0, "file"))
    shard.operate(ImportRows(0, "file", [Remembered("k", "call", 0.0, b"", Answer())]))
    for is_restoring in (True, False):
        shard.now += 1e4
        shard.step()
        shard.operate(EndImport(0, "file", is_restoring=is_restoring))
    assert shard.table.remembered("k", "call", shard.now + 1)
    assert not shard.table.remembered("k", "call", shard.now + 1e4)


def test_an_export_keeps_versions_names_order_and_failures():
    rows = [
        State("k", encode([2, {"a": 1}])),
        Later("k", "1", 5.0, "via:c:b", b"\x80", 60.0, is_undelayed=True, retry=True, turn=3),
        Later("k", "2", NEVER, "", b"\x80", 60.0, name="n", error="e", failed_at=7.0),
    ]
    assert list(rows_in(lines_of("c", rows, Counter()), "c")) == rows


def two_children(folder, shards):
    other = otp.ChildSpec("other", Account, durable={"dir": folder / "other", "shards": 1})
    return bank(folder / "accounts", Account, other, shards=shards)


def back_up_while_inner_exits(node, file, monkeypatch):
    """Stops `inner` between the command's request for the rows and that for the spec of `other`."""
    ask = ControlConnection.ask

    def ask_after_exit(control, request, **options):
        if request == GetChildSpec("other"):
            node.terminate_child("/", "inner")
        return ask(control, request, **options)

    monkeypatch.setattr(ControlConnection, "ask", ask_after_exit)
    return on(node, "durable", "--backup", file)


@pytest.mark.long
@pytest.mark.parametrize("case", ["running", "down", "in a group that is down", "added"])
def test_no_backup_leaves_out_a_child_that_exits_as_it_begins(
    otp_start, folder, tmp_path, monkeypatch, case
):
    other = otp.ChildSpec("other", Account, durable={"dir": folder / "other", "shards": 1})
    if "group" in case:
        other = otp.Supervisor("other", [other])
    inner = otp.Supervisor("inner", [] if case == "added" else [other])
    node = otp_start(bank(folder / "accounts", Account, inner))
    if case == "added":
        node.start_child("inner", other)
    if "down" in case:
        node.terminate_child("inner", "other")

    done = back_up_while_inner_exits(node, tmp_path / "all.zip", monkeypatch)

    assert (done.returncode, "inner/other has durable data" in done.stderr) == (1, True)
    assert not (tmp_path / "all.zip").exists()


def like_a_durable_child(id, *more):
    return otp.Supervisor(id, [otp.Supervisor(name, []) for name in ("records", "front", *more)])


@pytest.mark.long
def test_a_dynamic_group_is_not_mistaken_for_a_durable_child(otp_start, folder, tmp_path):
    template = like_a_durable_child("tenant", "0")
    tenants = otp.Supervisor("tenants", [template], strategy="simple_one_for_one")
    node = otp_start(bank(folder / "accounts", Account, tenants))
    node.start_dynamic("tenants", "acme")

    done = on(node, "durable", "--backup", tmp_path / "all.zip")

    assert done.returncode == 0, done.stderr
    assert (tmp_path / "all.zip").exists()


@pytest.mark.long
def test_a_group_without_data_may_exit_as_a_backup_begins(otp_start, folder, tmp_path, monkeypatch):
    inner = otp.Supervisor("inner", [like_a_durable_child("other")])
    node = otp_start(bank(folder / "accounts", Account, inner))

    done = back_up_while_inner_exits(node, tmp_path / "all.zip", monkeypatch)

    assert done.returncode == 0, done.stderr
    assert (tmp_path / "all.zip").exists()


@pytest.mark.long
def test_bad_backups_and_restores_change_nothing(otp_start, folder, tmp_path, monkeypatch):
    old = otp_start(two_children(folder / "old", 1))
    new = otp_start(two_children(folder / "new", 2))
    (backups := tmp_path / "backups").mkdir()
    file = backups / "all.zip"
    account(old).fill(200_000)
    durable(old, "--backup", file)
    good = file.read_bytes()
    assert file.stat().st_mode & 0o777 == 0o600

    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (50_000, limits[1]))
    try:
        without_space = on(old, "durable", "--backup", file)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    is_one_line(without_space, 1, "no backup was made: cannot write")
    with monkeypatch.context() as patch:
        patch.setattr("otp.durable.backup.lines.LINE_BYTES_MAX", 1000)
        is_one_line(on(old, "durable", "--backup", file), 1, "a restore would refuse")
    old.terminate_child("/", "other")
    incomplete = on(old, "durable", "--backup", file)
    assert (incomplete.returncode, "other has durable data" in incomplete.stderr) == (1, True)
    (backups / "all.incomplete.zip").unlink()
    assert ([*backups.iterdir()], file.read_bytes()) == ([file], good)

    restore = partial(on, new, "durable", "--restore", file)
    for bad in (b"", good[:-30], good[:9999] + bytes(9) + good[10008:]):
        file.write_bytes(bad)
        is_one_line(restore(), 1, "otp durable: ")
    file.write_bytes(good)
    for name, value, text in (("UNPACKED_BYTES_MAX", 99, "unpacks to"), ("FORMAT", 0, "format 1")):
        with monkeypatch.context() as patch:
            patch.setattr(archive, name, value)
            is_one_line(restore(), 1, text)
    used = new.ref(Account, "other", key="k", timeout=WAIT_SECONDS)
    used.deposit(1)
    is_one_line(restore(), 1, "other: the child is not empty")
    assert list(new.keys("accounts")) == []
    used.close()

    for step in (BeginImport, ImportRows, EndImport):

        def interrupted(to, request, step=step):
            reply = new.call(to, request, timeout=WAIT_SECONDS)
            if isinstance(request, step):
                raise otp.OtpError("killed")
            return reply

        with pytest.raises(otp.OtpError, match="repeat this command"):
            archive.restore(interrupted, ["accounts", "other"], file)
        assert not new.status().ok
    assert "accounts: keys: 1" in restore().stdout
    assert new.status().ok
    is_one_line(restore(), 1, "already been imported")


@pytest.mark.long
def test_a_retired_child_is_left_out_only_if_it_is_empty_or_named(grow, module_node, tmp_path):
    node = grow(two_children(tmp_path / "old", 1))
    account(node).deposit(5)
    durable(node, "--backup", tmp_path / "0.zip")
    node.ref(Account, "other", key="k", timeout=WAIT_SECONDS).deposit(1)
    durable(node, "--backup", tmp_path / "1.zip")
    for keys, options in enumerate([(), ("--without", "other")]):
        module_node.clear()
        node = grow(bank(tmp_path / f"new-{keys}"))
        restore = partial(on, node, "durable", "--restore", tmp_path / f"{keys}.zip")
        is_one_line(restore("--without", "accounts"), 1, "cannot leave out accounts")
        if keys:
            is_one_line(restore(), 1, "--without other")
        done = restore(*options, "--json")
        assert json.loads(done.stdout)["left_out"]["other"]["states"] == keys
        assert "left out other" in done.stderr
        assert account(node).read() == 5


@pytest.mark.long
def test_a_file_that_version_0_3_has_rewritten_is_cleaned_at_the_start(grow, module_node, folder):
    durable(grow(bank(folder)), "accounts", "--erase", "ann")
    module_node.clear()
    (folder / "shard-0/rewritten").rename(folder / "shard-0/scrubbed")
    with (folder / "shard-0/data.mdb").open("ab") as file:
        file.write(SECRET.encode())
    grow(bank(folder))
    wait_for(lambda: not files_with(folder, SECRET), ignoring=(FileNotFoundError,))
