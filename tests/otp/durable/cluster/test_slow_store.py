"""How long the process `records` waits beside a slow record store."""

from types import SimpleNamespace

import pytest

import otp
from otp.copies.copy_requests import Changes
from otp.core.tree import DurableConfig
from otp.durable import group_keeper
from otp.durable.group_keeper import CLAIM_SECONDS, GroupKeeper
from otp.updates import shard_guard
from tests.otp.durable.cluster.slow_store_workers import LongestWait


@pytest.mark.long
@pytest.mark.parametrize(("lease", "seconds"), [(60, 60), (10, 15)])
def test_a_long_lease_raises_the_longest_wait(otp_start, tmp_path, lease, seconds):
    cluster = otp.ClusterOptions(records_file=tmp_path / "records", lease=lease)
    tree = otp.Supervisor("root", [otp.ChildSpec("wait", LongestWait)])
    node = otp_start(tree, cluster=cluster)
    assert node.call("wait", "seconds") == seconds


@pytest.mark.parametrize(
    ("etcd", "seconds"),
    [(None, 10), ({"request_timeout": 0.5}, 10), ({"request_timeout": 6.0}, 30)],
)
def test_an_update_follows_the_request_timeout_when_it_checks_the_store(etcd, seconds):
    assert shard_guard._store_seconds(DurableConfig("data", 1, 60, etcd=etcd)) == seconds


def test_a_new_folder_leaves_the_owner_of_its_name_time_to_object(monkeypatch):
    def change_members(_, nodes):
        clock.now += write_seconds
        stored.append(Changes(0, [], nodes))
        return True, nodes

    write_seconds = 4.4
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(group_keeper, "time", clock)
    group = group_keeper.membership.Group("group", 1, 3)
    stored = [Changes(0, [], group_keeper.membership.joined(None, "a", group, "old"))]
    keeper = SimpleNamespace(
        node="a",
        records=SimpleNamespace(changes=lambda _: stored[-1], change_members=change_members),
        _config=None,
        _layout=SimpleNamespace(group="group", id="new", has_records=False),
        _claimed_at=float("inf"),
        _fitting_group=lambda _: group,
        _holders_of_name=lambda *holders: GroupKeeper._holders_of_name(keeper, *holders),
    )

    def holders_after(seconds):
        clock.now += seconds
        return group_keeper.membership.holders_of(GroupKeeper._join(keeper, None).members, "a")

    assert holders_after(0) == ("old", "new")
    assert holders_after(CLAIM_SECONDS + 2 * write_seconds) == ("old", "new")
    assert holders_after(3 * write_seconds) == ("new", "")


@pytest.mark.parametrize(("lease", "seconds"), [(5, 10), (60, 60)])
def test_on_kubernetes_the_check_of_the_store_follows_the_lease(lease, seconds):
    config = DurableConfig("data", 1, 60, kubernetes="prod")
    assert shard_guard._store_seconds(config, lease) == seconds
