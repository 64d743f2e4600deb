"""Durable actors with their real processes and files."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

import otp
from otp.copies.store import Store
from otp.core.system.disks import RAM_FILE_SYSTEMS, file_system_of
from otp.testing import eventually
from tests.otp.durable.accounts import Account, Hasty, Item, NoMoney, bank
from tests.otp.durable.early_explanations import EARLY_SECONDS
from tests.otp.programs import run_otp, write
from tests.support.errors import raises

SECONDS = 60
EXPLAIN_EARLY = "tests.otp.durable.early_explanations:setup"


def account(node, key="ann", **options):
    return node.ref(Account, "accounts", key=key, **{"timeout": SECONDS, **options})


def mailroom(node):
    return os.path.join(node.run_dir, "mailroom.sock")


def remove(node):
    node.terminate_child("/", "accounts")
    node.delete_child("/", "accounts")


def waiting(node, count):
    eventually(lambda: node.get_state("accounts/front")["accounts/0"] == count)


# ---------------------------------------------------------------- calls


def test_handles_work_as_for_any_actor(grow, folder):
    node = grow(bank(folder, shards=2))
    ann, item = account(node, "a:n/n@b"), Item("book", {"new"})
    ann.deposit.cast(1)
    assert ann.deposit(4) == 5
    assert ann.add(item) == [item]
    assert node.ref(Account, otp.Via("accounts", "a:n/n@b"), timeout=SECONDS).read() == 5
    with pytest.raises(NoMoney) as raised:
        ann.withdraw(6)
    assert "accounts.py" in raised.value.__notes__[0]
    assert [account(node, request_id="a").deposit(2) for _ in range(2)] == [2, 2]

    async def many():
        async with otp.AsyncClient(mailroom(node)) as client:
            return await asyncio.gather(*(account(client, "bob").deposit(1) for _ in range(300)))

    assert asyncio.run(many()) == list(range(1, 301))


def test_what_cannot_be_saved_is_refused(grow, folder):
    node = grow(bank(folder))
    with raises(otp.Undecodable, "argument value", what="call Account.set", processed=False):
        account(node).set("note", Item("a", set()))
    with raises(otp.Undecodable, str(1 << 20), what="call Account.set", processed=False):
        account(node).set("note", "x" * (5 << 20))
    with raises(otp.Undecodable, "`ref`", what="call Item", to="via:accounts:ann"):
        node.call(otp.Via("accounts", "ann"), Item("a", set()))
    for size in (0, 513):
        with raises(otp.Undecodable, f"{size} bytes", "512", to=f"via:accounts:{'k' * size}"):
            node.call(otp.Via("accounts", "k" * size), 1)
    with pytest.raises(otp.NoProcess):
        node.ref(Account, "others", key="ann").read()
    assert account(node).read() == node.get_state("accounts/0")["keys"] == 0
    assert account(node, "k" * 512).deposit(1) == 1


def test_a_request_id_ends_after_the_remember_of_the_child(grow, folder):
    ann = account(grow(bank(folder, remember=0.05)), request_id="a")
    assert ann.deposit(1) == 1
    eventually(lambda: ann.deposit(1) == 2, within=SECONDS)


@pytest.mark.long
def test_a_call_whose_caller_has_gone_never_starts(grow, folder, gate):
    node = grow(bank(folder))

    async def cancel():
        async with otp.AsyncClient(mailroom(node)) as client:
            await account(client).deposit_at.cast(gate, 1)
            await asyncio.to_thread(gate.arrived)
            task = asyncio.ensure_future(account(client).deposit(10))
            await asyncio.to_thread(waiting, node, 2)
            task.cancel()
            await asyncio.wait([task])
            await client.call("accounts/front", otp.sys.GetState())

    asyncio.run(cancel())
    gate.open()
    assert account(node).read() == 1


@pytest.mark.long
def test_a_call_is_not_repeated_after_its_timeout(grow, folder):
    node = grow(bank(folder))
    node.terminate_child("accounts", "0")
    with pytest.raises(otp.CallTimeout):
        account(node, timeout=0.05).deposit(1)
    waiting(node, 0)
    node.restart_child("accounts", "0")
    assert account(node).read() == 0


# ---------------------------------------------------------------- crashes and restarts


def test_a_call_is_repeated_after_a_kill(grow, folder, gate, threads):
    node = grow(bank(folder))
    account(node).deposit(5)
    call = threads.submit(account(node).deposit_at, gate, 1)
    gate.arrived()
    node.kill("accounts/0")
    gate.arrived(2)
    gate.open()
    assert call.result() == 6
    for process in ("front", "records", "0"):
        with node.expect(otp.ChildExited, f"root/accounts/{process}"):
            node.kill(f"accounts/{process}")
    assert account(node).read() == 6


def test_a_front_that_stops_finishes_its_calls(grow, folder, gate, threads):
    node = grow(bank(folder, child={"shutdown": SECONDS}))
    calls = [threads.submit(account(node).deposit_at, gate, 1)]
    gate.arrived()
    calls.append(threads.submit(account(node).deposit, 1))
    waiting(node, 2)
    with pytest.raises(otp.CallTimeout):  # the front waits for the gate
        node.call("accounts", otp.TerminateChild("front"), timeout=0.1)
    gate.open()
    assert [call.result() for call in calls] == [1, 2]
    node.terminate_child("accounts", "front")
    node.restart_child("accounts", "front")
    assert account(node).read() == 2


def test_a_call_that_crashes_its_shard_twice_fails_alone(grow, folder, gate, threads):
    node = grow(bank(folder, child={"rlimits": {"core": 0}}))
    crashes = gate.another("crashes")
    account(node).deposit_at.cast(gate, 1)
    gate.arrived()
    account(node).deposit.cast(1)
    waiting(node, 2)
    bad = threads.submit(account(node, "bob").segfault, crashes)
    waiting(node, 3)
    good = threads.submit(account(node).deposit, 1)
    waiting(node, 4)
    gate.open()
    with pytest.raises(otp.ServerDown, match="SIGSEGV"):
        bad.result()
    assert good.result() == 3
    assert len(crashes.arrived(2)) == 2


def test_a_method_is_killed_after_call_timeout(grow, folder, gate):
    node = grow(bank(folder, Hasty))
    with pytest.raises(otp.ServerDown, match="call_timeout"):
        account(node).deposit_at(gate, 1)
    assert account(node).read() == 0
    assert Account.call_timeout == 5


# ---------------------------------------------------------------- the disk


NEEDS_CC = pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")


def with_disk(name, switch):
    """Returns an environment whose disk has the fault in NAME.c while the file `switch` exists."""
    library, source = switch.with_name(f"{name}.so"), Path(__file__).with_name(f"{name}.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    return os.environ | {"LD_PRELOAD": str(library), name.upper(): str(switch)}


@NEEDS_CC
def test_no_answer_leaves_before_fdatasync_has_returned(otp_start, folder, tmp_path, gate, threads):
    slow = tmp_path / "slow"
    node = otp_start(bank(folder), environ=with_disk("slow_disk", slow), name="first")
    account(node).deposit(1)
    call = threads.submit(account(node).deposit_at, gate, 1)
    gate.arrived()  # so the next sync is the one of this change, and not that of a tick
    slow.touch()
    gate.open()
    eventually(slow.read_text)
    # An answer that had left the shard would have passed the front before these requests.
    for _ in range(3):
        assert node.get_state("accounts/front") == {"accounts/0": 1}
    assert not call.done()
    slow.unlink()
    assert call.result() == 2
    node.stop()
    assert account(otp_start(bank(folder), name="renamed")).read() == 2


def test_a_store_with_sync_also_syncs_the_page_that_commits(folder):
    """LMDB writes that page with O_DSYNC, so the test of fdatasync does not see it."""
    with closing(Store(folder, key="key", sync=True)) as store:
        flags = store._env.flags()
    assert flags["sync"] and flags["metasync"]


def test_a_trimmed_log_stays_small_and_opens_again(grow, folder):
    node = grow(bank(folder))
    account(node).deposit(5)
    for _ in range(40):
        account(node, "bob").fill(400_000)
    assert (folder / "shard-0/data.mdb").stat().st_size < 10 << 20
    remove(node)
    assert account(grow(bank(folder))).read() == 5


def test_a_full_disk_is_explained_and_loses_nothing(otp_start, folder):
    node = otp_start(bank(folder, child={"rlimits": {"fsize": "512K"}}), setup=EXPLAIN_EARLY)
    account(node).deposit(5)

    with pytest.raises(otp.CallTimeout, match="free some space on the disk of `dir`"):
        account(node, timeout=EARLY_SECONDS + 0.5).fill(900_000)
    assert account(node).deposit(1) == 6

    remove(node)
    node.start_child("/", *bank(folder).children)
    account(node).fill(900_000)
    assert account(node).read() == 6


@NEEDS_CC
@pytest.mark.long
def test_a_child_goes_on_when_its_disk_has_space_again(otp_start, folder, tmp_path):
    full, (child,) = tmp_path / "full", bank(folder).children
    node = otp_start(
        otp.Supervisor("root"), environ=with_disk("full_disk", full), setup=EXPLAIN_EARLY
    )
    full.touch()
    with pytest.raises(otp.SupervisorError, match="is full"):
        node.start_child("/", child)
    full.unlink()
    node.start_child("/", child)
    account(node).deposit(5)
    full.touch()

    with pytest.raises(otp.CallTimeout, match="free some space"):
        account(node, timeout=EARLY_SECONDS + 0.5).fill(900_000)

    # The shard's next process cannot even change its record, so only the store knows the cause.
    with pytest.raises(otp.CallTimeout, match=r"records\.sqlite: the disk is full"):
        account(node, timeout=EARLY_SECONDS + 8).read()

    full.unlink()
    assert account(node).deposit(1) == 6


# ---------------------------------------------------------------- a folder that cannot be used


def test_a_folder_is_locked(grow, folder):
    node = grow(bank(folder))
    other = otp.ChildSpec("other", Account, durable={"dir": folder, "shards": 1})
    with raises(otp.SupervisorError, str(folder), "fuser", reason="start_failed"):
        node.start_child("/", other)
    assert account(node).deposit(1) == 1


@pytest.mark.skipif(file_system_of("/dev/shm") not in RAM_FILE_SYSTEMS, reason="needs a tmpfs")
def test_a_folder_in_ram_is_refused(grow):
    path = f"/dev/shm/otp-test-{os.getpid()}"
    with pytest.raises(otp.SupervisorError, match=r"it is in RAM .* choose a `dir` on a disk"):
        grow(bank(path))
    assert not os.path.exists(path)


def change_a_state(folder):
    file = folder / "shard-0/data.mdb"
    file.write_bytes(file.read_bytes().replace(b"first note", b"other note"))


def layout(**fields):
    text = json.dumps({"format": 1, "shards": 1, "copies": 1} | fields)
    return lambda folder: (folder / "durable.json").write_text(text)


def lose(*patterns):
    def action(folder):
        for path in (path for pattern in patterns for path in folder.glob(pattern)):
            shutil.rmtree(path) if path.is_dir() else path.unlink()

    return action


def overwrite(name, data):
    return lambda folder: (folder / name).write_bytes(data)


def delete_the_records(folder):
    with closing(sqlite3.connect(folder / "records.sqlite")) as database, database:
        database.execute("DELETE FROM records")


def restore_only_the_records(folder):
    lose("records.sqlite*")(folder)
    for file in folder.with_name("older").glob("records.sqlite*"):
        shutil.copy(file, folder)


DAMAGES = [
    (change_a_state, "does not match its hash; restore the whole folder"),
    (overwrite("shard-0/data.mdb", b"x" * 9000), "cannot be opened .*; restore the whole folder"),
    (overwrite("shard-0/data.mdb", b""), "the log in shard-0 is empty; restore"),
    (lose("shard-0"), "the log in shard-0 is missing; restore"),
    (lose("records.sqlite*"), "records.sqlite is missing; restore"),
    (overwrite("records.sqlite", b"x" * 9000), "records.sqlite: .*; restore the whole folder"),
    (delete_the_records, "records.sqlite has lost records; restore"),
    (restore_only_the_records, "the log in shard-0 does not belong to its record; restore"),
    (lose("durable.json"), "durable.json is missing; restore"),
    (lose("durable.json", "shard-0"), "its logs and durable.json are missing; restore"),
    (overwrite("durable.json", b"{"), "durable.json is damaged .*; restore"),
    (layout(format=2, shards="new"), "it has format 2, but this version of otp reads 1"),
    (layout(shards=8), "among 8 shards, not 1; set `shards: 8`"),
    (layout(copies=3), "it was created with `copies: 3`"),
]


def test_with_a_damaged_folder_the_child_does_not_start(grow, folder):
    node = grow(bank(folder))
    account(node, "bob").set("note", "first note")
    remove(node)
    shutil.copytree(folder, folder.with_name("older"))
    node = grow(bank(folder))
    for _ in range(3):
        account(node).deposit(1)
    remove(node)
    assert json.loads((folder / "durable.json").read_text())["format"] == 1
    backup = shutil.copytree(folder, folder.with_name("backup"))
    for damage, text in DAMAGES:
        damage(folder)
        with pytest.raises(otp.SupervisorError, match=text):
            grow(bank(folder))
        shutil.rmtree(folder)
        shutil.copytree(backup, folder)
    assert account(grow(bank(folder))).read() == 3


# ---------------------------------------------------------------- commands

TREE = """\
id: root
children:
  - id: accounts
    start: "tests.otp.durable.accounts:Account"
    env: {{COLOUR: {colour}}}
    durable: {{dir: {folder}, shards: {shards}}}
"""


@pytest.mark.long
def test_reload_diff_restart_and_exec(otp_start, folder, tmp_path, threads):
    node = otp_start(otp.Supervisor("root"))

    def otp_says(command, *words, colour="red", shards=2, code=0):
        write(tmp_path, tree_yaml=TREE.format(folder=folder, colour=colour, shards=shards))
        done = run_otp(command, "--run-dir", node.run_dir, *words, cwd=tmp_path)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def with_calls(*words, **options):
        command, before = threads.submit(otp_says, *words, **options), account(node).read()
        while not command.done():
            before += 1
            assert account(node).deposit(1) == before
        return command.result()

    assert "+ root/accounts" in otp_says("reload", "tree.yaml")
    assert "0 to restart" in otp_says("diff", "tree.yaml")
    assert otp_says("exec", "accounts", "--", "printenv", "COLOUR") == "red\n"
    with_calls("restart", "accounts")
    assert "env changed: COLOUR" in with_calls("reload", "tree.yaml", colour="blue")
    balance = account(node).read()
    text = otp_says("reload", "tree.yaml", colour="blue", shards=3, code=1)
    assert "durable shards 2 -> 3" in text and "set `shards: 2`" in text
    assert account(node).read() == balance
