"""The manager serves all elections of a node, so none of them may crash it."""

from __future__ import annotations

from unittest.mock import Mock

from ballot.cluster.manager import Manager
from ballot.requests import copy_address
from otp.copies.copy_requests import FilesDeleted


def test_a_folder_that_cannot_be_examined_does_not_stop_the_check_of_the_others(tmp_path):
    (tmp_path / "bad").symlink_to("bad")
    monitors = {"bad/1": 1, "deleted/1": 2}
    manager = Mock(node="MI-A-1", monitors=monitors, inodes={}, _folder=tmp_path.joinpath)
    Manager._check_files(manager)
    manager.send.assert_called_once_with(copy_address("deleted/1", "MI-A-1"), FilesDeleted())
