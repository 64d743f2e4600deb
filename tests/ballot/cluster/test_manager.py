"""Decisions of the manager, without a node."""

from __future__ import annotations

from functools import partial
from unittest.mock import Mock, patch

import pytest

import otp
from ballot.cluster.manager import Manager
from ballot.cluster.topology import COPIES, embedded_members
from ballot.requests import copy_address
from otp.copies.copy_requests import FilesDeleted


def test_a_folder_that_cannot_be_examined_does_not_stop_the_check_of_the_others(tmp_path):
    (tmp_path / "bad").symlink_to("bad")
    monitors = {"bad/1": 1, "deleted/1": 2}
    manager = Mock(node="MI-A-1", monitors=monitors, inodes={}, _folder=tmp_path.joinpath)
    Manager._check_files(manager)
    manager.send.assert_called_once_with(copy_address("deleted/1", "MI-A-1"), FilesDeleted())


@pytest.mark.parametrize(("silent", "is_created"), [(COPIES - 1, True), (COPIES, False)])
def test_no_election_is_created_while_all_its_copies_could_be_on_silent_nodes(silent, is_created):
    members = embedded_members()
    directory = Mock(members=members, is_quiet=lambda now: False)
    manager = Mock(copies=COPIES, directory=directory, searches={"a/1": {}}, waiting={"a/1": []})

    left = set(members.nodes)
    for node in members.nodes[:silent]:
        Manager._search_answered(manager, "a/1", node, left, None, TimeoutError())
    for node in members.nodes[silent:]:
        Manager._search_answered(manager, "a/1", node, left, [], None)

    assert manager._create.called == is_created
    assert manager._drop.called != is_created


def test_a_message_that_arrives_during_a_read_of_the_records_gets_the_next_read_at_once():
    """The first read may have begun before its election was created."""
    replies = []
    manager = Mock(id="", reading=False, waiting={}, directory=Mock(records={}))
    manager.send_request = lambda to, request, then, timeout: replies.append(then)
    manager._read_changes = partial(Manager._read_changes, manager)
    manager._changes_read = partial(Manager._changes_read, manager)
    no_changes = Mock(members=None, records=())

    manager._read_changes()
    manager.waiting["a/1"] = []
    manager._read_changes()
    replies.pop()(no_changes, None)

    manager._create_or_refuse.assert_not_called()
    assert len(replies) == 1

    replies.pop()(no_changes, None)
    manager._create_or_refuse.assert_called_once_with("a/1")
    assert not replies


@pytest.mark.parametrize("alone", [True, False])
@pytest.mark.parametrize(("on_disk", "seconds"), [(True, 30), (False, 5)])
def test_every_copy_on_a_disk_may_be_silent_for_30_seconds(alone, on_disk, seconds):
    copy_args = {"on_disk": on_disk, "alone": alone}
    manager = Mock(last_retry={}, monitors={}, starting=set(), copy_args=copy_args)

    with patch("otp.start_child") as start_child:
        Manager._start(manager, "a/1")

    (copy,) = start_child.call_args.args[0].children
    assert copy.heartbeat == seconds


@pytest.mark.parametrize("has_files", [True, False])
def test_a_copy_that_deleted_itself_before_it_was_monitored_leaves_no_supervisor(
    tmp_path, has_files
):
    manager = Mock(monitors={"a": 7}, dormant=Mock(records={}), _folder=tmp_path.joinpath)
    if has_files:
        (tmp_path / "a").mkdir()

    Manager._copy_exited(manager, 7, otp.Reason("noproc"))

    assert manager._terminate.called != has_files
