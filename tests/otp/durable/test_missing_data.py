"""A missing or empty folder is not a first start: the node's memory, `protect` and `--init`."""

import errno
import json
import os
import shutil
import subprocess
import sys
import tempfile
import zipfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

import otp
from otp.durable.backup import archive
from otp.durable.backup.earlier import keep_earlier
from otp.durable.missing.messages import AcceptData, CreateData
from otp.durable.requests import BeginImport
from otp.testing import eventually
from tests.otp.durable.accounts import Account, bank
from tests.otp.durable.commands import durable, on
from tests.otp.durable.nodes import WAIT_SECONDS, Nodes
from tests.otp.durable.test_inspection import account
from tests.otp.programs import is_one_line
from tests.support.ports import free_ports
from tests.system.help import key_file

APP = """
import otp

class Account(otp.Durable):
    balance: int = 0

    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance
"""
wait_for = partial(eventually, within=WAIT_SECONDS, ignoring=(otp.OtpError,))


def warns(node):
    return "missing_data" in [one.kind for one in node.status().warnings]


def assert_refuses(node):
    with pytest.raises(otp.Undecodable, match="--init"):
        account(node).deposit(1)
    check = on(node, "durable", "accounts", "--check", f"{Account.__module__}:Account")
    is_one_line(check, 1, "--init")


@pytest.fixture
def runs():
    with tempfile.TemporaryDirectory() as runs:  # short enough for the paths of sockets
        yield Path(runs)


@pytest.fixture
def run(tmp_path, runs):
    """Starts a node with `otp run`, whose data is in `volume`."""
    (tmp_path / "app.py").write_text(APP)

    def run(name="a", network=None, **options):
        options = {"dir": f"volume/{name}", "shards": 1, **options}
        child = {"id": "accounts", "start": "app:Account", "durable": options}
        node = {"name": name, "run_dir": f"{runs}/{name}", **(network or {})}
        tree = {"id": "bank", "node": node, "update": {"stable_for": 0}, "children": [child]}
        (tmp_path / f"{name}.yaml").write_text(json.dumps(tree))
        command = [sys.executable, "-m", "otp", "run", "-d", f"{name}.yaml"]
        environ = os.environ | {"OTP_RUNS_DIR": str(runs)}
        subprocess.run(command, cwd=tmp_path, env=environ, check=True, timeout=WAIT_SECONDS)
        started = cleanup.enter_context(otp.connect(run_dir=node["run_dir"]))
        cleanup.callback(on, started, "stop")
        return started

    with ExitStack() as cleanup:
        yield run


def restart(node, change):
    assert on(node, "stop", "accounts").returncode == 0
    change()
    assert on(node, "start", "accounts").returncode == 0


# ---------------------------------------------------------------- by default


def test_a_child_without_its_data_runs_no_call_and_the_good_backup_survives(run, tmp_path):
    volume = tmp_path / "volume"
    file = tmp_path / "nightly.zip"
    node = run()
    account(node).deposit(500)
    durable(node, "--backup", file)
    good = file.read_bytes()
    assert not warns(node)
    node.stop()
    shutil.rmtree(volume)

    node = run()
    assert_refuses(node)
    assert warns(node)
    assert not node.status().ok
    is_one_line(on(node, "durable", "--backup", file), 1, "--init")
    assert file.read_bytes() == good
    assert not volume.exists()

    durable(node, "--restore", file)
    assert not warns(node)
    assert account(node).deposit(1) == 501


@pytest.mark.long
def test_a_child_continues_by_itself_when_its_volume_is_back(run, tmp_path):
    node = run()
    account(node).deposit(500)
    restart(node, lambda: (tmp_path / "volume").rename(tmp_path / "unmounted"))
    assert_refuses(node)
    (tmp_path / "unmounted").rename(tmp_path / "volume")
    assert wait_for(lambda: account(node).deposit(1)) == 501


@pytest.mark.long
def test_another_folder_runs_no_call_until_init_accepts_it(run, tmp_path):
    volume = tmp_path / "volume"
    other = tmp_path / "other"
    other.mkdir()

    def swap():
        volume.rename(tmp_path / "moving")
        other.rename(volume)
        (tmp_path / "moving").rename(other)

    node = run()
    account(node).deposit(500)
    restart(node, swap)
    durable(node, "accounts", "--init")
    account(node).deposit(1)
    restart(node, swap)
    assert_refuses(node)
    restart(node, swap)
    assert (account(node).deposit(0), warns(node)) == (1, False)
    for balance in (500, 1, 500):  # an earlier acceptance does not count again
        restart(node, swap)
        assert_refuses(node)
        assert not node.status().ok
        durable(node, "accounts", "--init")
        assert (account(node).deposit(0), warns(node)) == (balance, False)
    node.stop()
    assert not warns(run())


@pytest.mark.long
def test_init_counts_although_the_state_folder_cannot_be_written(run, runs, tmp_path):
    node = run()
    restart(node, lambda: shutil.rmtree(tmp_path / "volume"))
    assert warns(node)
    file = runs / "data-a@bank.json"
    before = file.read_bytes()
    os.symlink(tmp_path / "no folder" / "file", f"{file}.new")
    durable(node, "accounts", "--init")
    node.stop()
    assert not warns(run())
    assert file.read_bytes() == before


@pytest.mark.long
def test_a_folder_that_an_older_version_has_rewritten_is_no_warning(run, tmp_path):
    node = run()
    layout = tmp_path / "volume/a/durable.json"
    restart(node, lambda: layout.write_text('{"format":1,"shards":1,"copies":1}'))
    assert not warns(node)
    restart(node, lambda: shutil.rmtree(tmp_path / "volume"))
    assert warns(node)


@pytest.mark.long
def test_a_group_refills_one_lost_folder_but_needs_one_init_if_all_are_lost(run, tmp_path):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    network = {"peers": peers, "authkey_file": str(key_file(tmp_path))}

    def start(name):
        return run(
            name, {**network, "listen": peers[name]}, copies=3, records_file="volume/records"
        )

    a, b, c = nodes = [*map(start, "abc")]
    wait_for(lambda: a.status().ok)
    account(a).deposit(500)
    restart(c, lambda: shutil.rmtree(tmp_path / "volume/c"))
    wait_for(lambda: c.status().ok)
    assert account(c).deposit(1) == 501

    for node in nodes:
        on(node, "stop", "accounts")
    shutil.rmtree(tmp_path / "volume")
    for node in nodes:
        on(node, "start", "accounts")
    wait_for(lambda: all(map(warns, nodes)))
    assert_refuses(b)
    restart(c, lambda: on(a, "durable", "accounts", "--init", "--timeout", "5"))
    wait_for(lambda: not any(map(warns, nodes)))
    assert wait_for(lambda: account(c).deposit(1)) == 1


@pytest.mark.parametrize("has_links", [True, False])
def test_a_backup_is_kept_once_for_each_loss(tmp_path, monkeypatch, has_links):
    def no_link(*_, **options):
        raise PermissionError

    if not has_links:
        monkeypatch.setattr(os, "link", no_link)
    file = tmp_path / "all.zip"
    kept = []
    for night, children in enumerate(["abc", "bc", "bc", "c", "ac", "abc", "bc"]):
        name = keep_earlier(str(file), [*children])
        assert keep_earlier(str(file), [*children]) == name
        kept += [name] if name else []
        file.unlink(missing_ok=True)
        with zipfile.ZipFile(file, "w") as new:
            new.writestr("night", f"night {night}")
            for child in children:
                new.writestr(f"{child}.jsonl", "")
    for name, night in zip(kept, (b"night 0", b"night 2", b"night 5"), strict=True):
        assert night in Path(name).read_bytes()


def test_a_backup_is_kept_on_a_file_system_that_cannot_sync(tmp_path, monkeypatch):
    def cannot_sync(descriptor):
        raise OSError(errno.EINVAL, "Invalid argument")

    file = tmp_path / "all.zip"
    file.write_bytes(b"good")
    monkeypatch.setattr("os.fsync", cannot_sync)
    assert Path(keep_earlier(str(file), [], has_other_data=True)).read_bytes() == b"good"


# ---------------------------------------------------------------- with `protect`


def test_a_protected_child_runs_and_creates_nothing_until_init(grow, folder, tmp_path):
    node = grow(bank(folder, protect=True))
    assert_refuses(node)
    assert warns(node)
    assert not node.status().ok
    is_one_line(on(node, "durable", "--backup", tmp_path / "all.zip"), 1, "--init")
    assert [*tmp_path.iterdir()] == []
    for keys in (0, 1):
        answer = json.loads(durable(node, "accounts", "--init", "--json"))
        assert answer == {"changed": not keys, "keys": keys}
        assert account(node).deposit(1) == keys + 1
    assert not warns(node)


@pytest.mark.long
def test_a_protected_child_continues_when_its_volume_is_mounted_late(grow, folder, tmp_path):
    node = grow(bank(folder, protect=True))
    durable(node, "accounts", "--init")
    account(node).deposit(500)
    restart(node, lambda: folder.rename(tmp_path / "unmounted"))
    assert_refuses(node)
    (tmp_path / "unmounted").rename(folder)
    assert wait_for(lambda: account(node).deposit(1)) == 501


@pytest.mark.long
def test_init_says_why_it_fails_and_can_be_repeated(grow, folder):
    node = grow(bank(folder, protect=True))
    (folder / "durable.json.new").mkdir(parents=True)
    is_one_line(on(node, "durable", "accounts", "--init"), 1, "check the permissions")
    (folder / "durable.json.new").rmdir()
    wait_for(lambda: on(node, "durable", "accounts", "--init").returncode == 0)
    assert account(node).deposit(1) == 1


@pytest.mark.long
def test_a_child_that_waits_for_its_data_can_be_deployed(run, tmp_path):
    node = run(protect=True)
    (tmp_path / "app.py").write_text(APP.replace("int = 0", "int = 10"))
    done = on(node, "deploy")
    assert done.returncode == 0, done.stderr
    assert not (tmp_path / "volume").exists()
    durable(node, "accounts", "--init")
    assert account(node).deposit(1) == 11


@pytest.fixture
def backup(grow, tmp_path):
    node = grow(bank(tmp_path / "old"))
    account(node).deposit(500)
    durable(node, "--backup", tmp_path / "all.zip")
    return tmp_path / "all.zip"


@pytest.mark.long
@pytest.mark.parametrize("names", ["a", "abc"])
def test_no_call_slips_into_an_interrupted_restore(otp_start, folder, backup, names):
    nodes = Nodes(otp_start, folder, names, shards=2, protect=True).start(names)
    first = nodes.running["a"]
    last = nodes.running[names[-1]]
    for step in (CreateData, BeginImport, AcceptData):

        def interrupted(to, request, step=step):
            reply = first.call(to, request, timeout=WAIT_SECONDS)
            if isinstance(request, step):
                raise otp.OtpError("killed")
            return reply

        with pytest.raises(otp.OtpError, match="repeat this command"):
            archive.restore(interrupted, ["accounts"], backup)
        nodes.complete(len(names))
        restart(last, lambda: None)
        for key in "uvwxyz":
            with pytest.raises(otp.Undecodable):
                account(last, key).deposit(1)
        assert not first.status().ok
    durable(first, "--restore", backup)
    assert wait_for(lambda: account(last).deposit(1)) == 501


@pytest.mark.long
def test_an_import_creates_the_folder_only_for_a_valid_file(otp_start, folder, backup, tmp_path):
    with zipfile.ZipFile(backup) as packed:
        text = packed.read("accounts.jsonl")
    file = tmp_path / "accounts.jsonl"
    node = otp_start(bank(folder, Account, protect=True))
    file.write_bytes(text[:-9])
    assert on(node, "durable", "accounts", "--import", file).returncode == 1
    assert not folder.exists()
    file.write_bytes(text)
    durable(node, "accounts", "--import", file)
    assert (account(node).deposit(1), warns(node)) == (501, False)


@pytest.mark.long
def test_a_protected_group_needs_one_init_and_refills_a_lost_folder(otp_start, folder):
    nodes = Nodes(otp_start, folder, protect=True).start("abc")
    for node in nodes.running.values():
        assert_refuses(node)
    assert os.listdir(folder) == ["authkey"]
    assert on(nodes.running["b"], "durable", "accounts", "--init").returncode == 0
    assert wait_for(lambda: nodes.ref("c").deposit(500)) == 500
    nodes.complete()
    nodes.lose_folder("c")
    nodes.start("c")
    assert nodes.ref("c").deposit(1) == 501
    wait_for(lambda: nodes.running["c"].status().ok)

    for name in "abc":  # the records are left, so the data may still be somewhere
        nodes.lose_folder(name)
    done = on(nodes.start("a").running["a"], "durable", "accounts", "--init", "--timeout", "2")
    is_one_line(done, 1, "another `records_file`")
    assert not (folder / "a").exists()
