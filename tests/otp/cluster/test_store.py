"""The board in a file and in etcd: its format, and which writes wake whom."""

from contextlib import closing, nullcontext
from unittest import mock

import pytest
from msgspec.structs import replace

from otp.cluster.board import Member
from otp.cluster.store import BoardStore, _open_etcd
from otp.copies.coordination import open_records
from otp.copies.documents import Write
from otp.copies.records import CoordinationError
from otp.core.system.descriptors import is_readable
from otp.core.tree import ClusterConfig
from otp.spec.etcd import EtcdOptions
from otp.testing import eventually
from tests.support import etcd


def open_store(**config):
    return closing(BoardStore(ClusterConfig(**config), "shop", while_locked=nullcontext))


def renew(board):
    member = Member(node="b", lease=1, beat=board.version + 1)
    return replace(board, version=member.beat, members={**board.members, "b": member})


def is_notified(store, seconds=0):
    return is_readable(store.document.watch_fd, seconds) and store.document.take_notifications()


def test_a_write_keeps_the_fields_of_later_versions(tmp_path):
    member = {"node": "a", "lease": 15, "holds": {"rooms": 1 << 1023}, "beat": 4, "zone": "east"}
    stored = {"format": 1, "id": "x", "version": 4, "members": {"a": member}, "zones": ["east"]}
    found = []
    with open_store(records_file=f"{tmp_path}/records") as store:
        store.document.update(lambda _: Write(stored, notifies=False))
        _, board = store.change(renew)
        store.document.update(found.append)
    assert (board.version, board.members["a"].mask("rooms")) == (5, 1 << 1023)
    assert (found[0]["zones"], found[0]["members"]["a"]) == (["east"], member)


@pytest.mark.parametrize(
    ("stored", "error"),
    [({"format": 2}, "format 2, not 1; upgrade otp"), ({"format": 1, "members": 3}, "corrupt")],
)
def test_an_unreadable_board_is_not_overwritten(tmp_path, stored, error):
    with open_store(records_file=f"{tmp_path}/records") as store:
        store.document.update(lambda _: Write(stored, notifies=False))
        with pytest.raises(CoordinationError, match=error):
            store.change(renew)


def test_a_change_of_the_file_wakes_the_others_but_a_renewal_does_not(tmp_path):
    path = f"{tmp_path}/records"
    with open_store(records_file=path) as writer, open_store(records_file=path) as reader:
        writer.change(renew)
        assert is_notified(reader)
        writer.change(renew)
        assert not is_notified(reader)


@pytest.mark.long
@pytest.mark.skipif(not etcd.installed(), reason=etcd.WITHOUT_ETCD)
def test_a_change_in_etcd_wakes_the_others_but_no_durable_child(tmp_path):
    with etcd.etcd_members(tmp_path) as members:
        options = {"endpoints": members.endpoints}
        with (
            open_store(etcd=options) as writer,
            open_store(etcd=options) as reader,
            closing(open_records(EtcdOptions(**options, prefix="otp/shop/cluster"))) as durable,
        ):
            eventually(lambda: is_notified(reader), within=30, what="the start of the watch")
            reader.change(lambda _: None)
            writer.change(renew)
            assert is_notified(reader, 30)
            writer.change(renew)
            assert not is_notified(reader, 0.1)
            assert not durable.changed_by_others()


@pytest.mark.long
@pytest.mark.skipif(not etcd.installed(), reason=etcd.WITHOUT_ETCD)
def test_a_change_in_etcd_can_skip_its_read_but_only_etcd_refuses_one(tmp_path):
    with etcd.etcd_members(tmp_path) as members:
        options = {"endpoints": members.endpoints}
        with open_store(etcd=options) as store, open_store(etcd=options) as other:
            store.change(renew)
            records = store.document._records
            with mock.patch.object(records, "_ask", wraps=records._ask) as ask:
                store.change(renew, skip_read=True)
            assert ask.call_count == 1

            other.change(renew)
            assert store.change(renew, skip_read=True)[1].version == 4
            other.change(renew)
            assert store.change(lambda _: None, skip_read=True)[1].version == 5


def test_each_tree_has_its_own_board_in_etcd():
    options = EtcdOptions(endpoints=["http://127.0.0.1:1"], prefix="/otp/")

    with mock.patch("otp.copies.etcd_document.EtcdDocument") as document:
        _open_etcd(options, "shop", mock.Mock(), lease=15)

    assert document.call_args.args[0].prefix == "otp/shop/@cluster"
