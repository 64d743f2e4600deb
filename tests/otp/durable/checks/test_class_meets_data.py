"""A class meets data without a deploy: at a start, after a restore, or in a failover."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

import otp
from otp.client.nodes.control_connection import ControlConnection
from otp.core.requests import WhyNotReady
from otp.telemetry.durable_health import GetHealth
from otp.testing import eventually
from tests.otp.durable.accounts import bank
from tests.otp.durable.checks.wallets import Bell, Crashing, Newer, Renamed, Wallet
from tests.otp.durable.commands import durable, files_with, on
from tests.otp.durable.nodes import PRELOAD, WAIT_SECONDS, Nodes

KEYS = "abcdef"
"""Some are in each of two shards."""


class Machine:
    def __init__(self, otp_start, folder: Path):
        self._start = otp_start
        self.folder = folder
        self.upgrades = folder.with_name("upgrades")
        self.node = None

    def start(self, cls, *others):
        if self.node:
            self.node.stop()
        child = {"env": {"UPGRADES": str(self.upgrades)}}
        tree = bank(self.folder, cls, *others, child=child, shards=2)
        self.node = self._start(tree, preload=(*PRELOAD, Wallet.__module__))

    def wallet(self, key="ann-in-debt"):
        return self.node.ref(Wallet, "accounts", key=key, timeout=WAIT_SECONDS)

    def warns(self):
        def is_checked():
            shards = self.node.call("accounts/front", GetHealth()).shards
            return all(one.writer and not (one.checking or one.busy) for one in shards)

        eventually(is_checked, within=WAIT_SECONDS)
        return warns(self.node)


def warns(node):
    return "class_misfit" in [one.kind for one in node.status().warnings]


@pytest.fixture
def machine(otp_start, folder):
    machine = Machine(otp_start, folder)
    machine.start(Wallet)
    machine.wallet().add(500)
    return machine


def test_a_child_runs_nothing_until_its_class_fits(machine):
    machine.wallet().ring()
    bell = otp.ChildSpec("bell", Bell)
    machine.start(Renamed, bell)
    for key in KEYS:
        with pytest.raises(otp.Undecodable, match="--accept-class"):
            machine.wallet(key).add(1)
    assert not machine.node.status().ok
    assert machine.node.ref(Bell, "bell").ring(0) == 0
    machine.start(Wallet, bell)
    assert machine.wallet().add(1) == 501
    eventually(lambda: machine.node.ref(Bell, "bell").ring(0), within=WAIT_SECONDS)
    assert not machine.warns()


@pytest.mark.long
def test_a_refusal_outlasts_restarts_and_so_does_its_override(machine):
    machine.start(Renamed)
    assert machine.warns()
    check = on(machine.node, "durable", "accounts", "--check", f"{Renamed.__module__}:Renamed")
    assert "does not fit" in check.stderr
    machine.start(Renamed)
    for key in KEYS:
        with pytest.raises(otp.Undecodable):
            machine.wallet(key).add(1)
    durable(machine.node, "accounts", "--accept-class")
    for shard in "01":
        assert [machine.wallet(key).add(0) for key in KEYS] == [0] * len(KEYS)
        machine.node.kill(f"accounts/{shard}")
    assert machine.wallet().add(1) == 1
    assert not machine.warns()


@pytest.mark.long
def test_an_unchanged_class_is_not_checked_again(machine):
    for _ in range(2):
        machine.start(Newer)
        assert not machine.warns()
        assert machine.upgrades.read_text() == "x"


@pytest.mark.long
def test_an_upgrade_that_crashes_the_check_crashes_no_shard(machine):
    machine.start(Crashing)
    assert machine.warns()
    with pytest.raises(otp.Undecodable, match="the check crashed"):
        machine.wallet("a").add(1)
    durable(machine.node, "accounts", "--accept-class")
    assert [machine.wallet(key).add(1) for key in KEYS] == [1] * len(KEYS)
    assert not any(row.crashes for row in machine.node.processes())


@pytest.mark.long
@pytest.mark.parametrize(
    ("saved_by", "has_record"), [(Newer, False), (Renamed, False), (Renamed, True)]
)
def test_a_restore_is_checked_but_a_suspicion_only_warns(otp_start, tmp_path, saved_by, has_record):
    machine = Machine(otp_start, tmp_path / "old")
    machine.start(saved_by)
    machine.wallet().add(500)
    assert not machine.warns()
    durable(machine.node, "--backup", tmp_path / "all.zip")
    shutil.unpack_archive(tmp_path / "all.zip", tmp_path)
    machine.folder = tmp_path / "new"
    machine.start(Wallet)
    if has_record:
        done = on(machine.node, "durable", "--restore", tmp_path / "all.zip")
    else:
        done = on(machine.node, "durable", "accounts", "--import", tmp_path / "accounts.jsonl")
    assert (done.returncode, "not fit" in done.stderr) == (0, True)
    if saved_by is Renamed and not has_record:
        assert machine.wallet("bob").add(0) == 0
    else:
        with pytest.raises(otp.Undecodable):
            machine.wallet("bob").add(0)
    assert machine.warns()
    durable(machine.node, "accounts", "--erase", "ann-in-debt")
    assert not machine.warns()
    eventually(lambda: machine.node.status().ok, within=WAIT_SECONDS)
    assert machine.wallet("bob").add(1) == 1
    assert not files_with(machine.folder, "ann-in-debt")


@pytest.mark.long
def test_only_nodes_whose_class_fits_run_a_protected_child(otp_start, folder):
    nodes = Nodes(otp_start, folder, cls=Wallet, shards=2).start("abc")
    nodes.ref("a").add(500)

    def restart(name, cls):
        nodes.complete()
        nodes.kill(name)
        nodes.cls = cls
        nodes.start(name)

    def why_not_ready(name):
        with closing(ControlConnection.of(nodes.running[name].run_dir)) as control:
            return "".join(control.ask(WhyNotReady(), timeout=WAIT_SECONDS))

    def blames_the_class(name):
        reason = why_not_ready(name)
        assert reason, "a rollout would go on to the next node"
        return "may not fit its data" in reason

    for cents, name in enumerate("ab", 501):
        restart(name, Renamed)
        eventually(lambda name=name: blames_the_class(name), within=WAIT_SECONDS)
        eventually(lambda: warns(nodes.running["c"]), within=WAIT_SECONDS)
        assert nodes.ref(name).add(1) == cents
    nodes.complete()
    nodes.kill("c")
    for key in KEYS:
        with pytest.raises(otp.Undecodable):
            nodes.ref("a", key).add(1)
    nodes.cls = Wallet
    nodes.start("c")
    eventually(lambda: nodes.ref("a").add(0), within=WAIT_SECONDS, ignoring=(otp.Undecodable,))
    eventually(lambda: not why_not_ready("c"), within=WAIT_SECONDS)
    restart("c", Renamed)
    nodes.complete()
    durable(nodes.running["a"], "accounts", "--accept-class")
    nodes.kill(nodes.writer())
    assert nodes.ref(min(nodes.running)).add(1) == 1
    eventually(lambda: not any(map(why_not_ready, nodes.running)), within=WAIT_SECONDS)
