"""The parts of a deploy that need no node: its plan, the choice of code, and the link."""

from __future__ import annotations

import errno
import os

import pytest
from msgspec.structs import replace

from otp.core.tree import HealthConfig, UpdateConfig, WireChild, WireProbe, WireSupervisor
from otp.releases.current_link import link_problem, move_link
from otp.releases.table import Release, ReleaseTable
from otp.spec.replicas import expanded
from otp.updates.deploy_plan import TreeHistory, address_of, plan_deploy, stable_seconds
from otp.updates.rollout import Rollout

EXIT = HealthConfig(ready=WireProbe("exit"))


def tree(*children, id="shop", **fields):
    return expanded(WireSupervisor(id, children, **fields))


def planned(old, new):
    return plan_deploy(old, new, lambda spec: spec.id != "redis")


def test_all_that_runs_new_code_comes_before_the_commit():
    old = tree(*map(WireChild, ("redis", "args", "timeout", "grows", "gone", "same")))
    new = tree(
        WireChild("redis", payload=b"2"),
        WireChild("args", payload=b"2"),
        WireChild("timeout", shutdown=9),
        WireChild("grows", replicas=2),
        *map(WireChild, ("same", "added")),
    )
    plan = planned(old, new)
    assert {at: one.needs_restart for at, one in plan.specs.items()} == {
        "args": True,
        "timeout": False,
    }
    steps = [[*map(address_of, step)] for step in (plan.added, plan.rebuilt, plan.later)]
    assert steps == [["added"], ["grows"], ["gone", "redis"]]
    assert plan.leaving == ["gone", "grows"]


def test_no_migration_runs_twice_or_unasked():
    job = WireChild("job", health=EXIT)
    old = [job, replace(job, id="redis"), replace(job, id="manual", autostart=False)]
    old.append(tree(job, id="dynamic", strategy="simple_one_for_one"))
    assert planned(tree(*old), tree(*old, tree(job, id="added"))).migrations == {"job": job}


def test_the_nearest_stable_for_counts():
    child = WireChild("a")
    inner = tree(child, id="inner", update=UpdateConfig(stable_for=0))
    root = tree(child, inner, update=UpdateConfig(stable_for=5))
    assert [stable_seconds(root, at, child, 1) for at in ("a", "inner/a", "new/a")] == [5, 0, 5]
    assert stable_seconds(tree(child), "a", child, 1) == 1


def test_a_rollback_undoes_the_size_of_a_deploy_but_not_later_scaling():
    two, three, eight = (tree(WireChild("pool", replicas=size)) for size in (2, 3, 8))
    history = TreeHistory()
    history.deployed(two, three, 1)
    assert (history.previous(three), history.previous(eight)) == (two, eight)
    history.deployed(three, tree(), 2)
    assert history.previous(tree()) == three
    history.rolled_back(1)
    assert history.previous(three) == two


def test_each_start_has_the_spec_of_its_release():
    old, partial, new = (Release(name, None) for name in ("old", "partial", "new"))
    table = ReleaseTable(old)
    table.pins = {"gone/0": partial}
    plan = planned(
        tree(WireChild("a", payload=b"old"), WireChild("gone", replicas=2)),
        tree(WireChild("a", payload=b"new")),
    )
    rollout = Rollout(table, new, [""], plan.specs, plan.leaving)

    def starts():
        assert table.at("a").specs["a"].payload.decode() == table.at("a").name
        assert (table.at("gone/0"), table.at("gone/1"), table.at("job")) == (partial, old, old)
        return [table.at(address) for address in ("a", "b", "added")]

    rollout.begin()
    rollout.introduce("added")
    rollout.advance("a")
    assert starts() == [new, old, new]
    rollout.advance_all(but=["job"])
    assert starts() == [new, new, new]
    rollout.revert()
    rollout.advance("a")  # a swap that had begun before the crash
    assert starts() == [old, old, new]
    rollout.withdraw_all()
    rollout.end()
    assert table.pins == {"gone/0": partial} and not (old.specs or new.specs)


def test_the_link_keeps_its_style_and_is_synced_after_the_move(tmp_path, monkeypatch):
    link = tmp_path / "current"
    link.symlink_to(tmp_path / "1")
    (tmp_path / "2").mkdir()
    synced = []

    def fsync(descriptor):
        synced.append((os.fstat(descriptor).st_ino, link.readlink()))
        raise OSError(errno.EIO, "I/O error")

    monkeypatch.setattr(os, "fsync", fsync)
    assert "power cut" in move_link(str(link), str(tmp_path / "2"))
    assert synced == [(tmp_path.stat().st_ino, tmp_path / "2")]


def test_a_failed_move_leaves_nothing_behind(tmp_path):
    paths = [str(tmp_path / name) for name in ("current", "2")]
    for path in paths:
        os.mkdir(path)
    assert "not a symbolic link" in link_problem(*paths)
    with pytest.raises(IsADirectoryError):
        move_link(*paths)
    assert sorted(os.listdir(tmp_path)) == ["2", "current"]
