"""A file system without hard links, locks or sockets is named as the cause."""

import errno
import fcntl
import os
import re
import socket

import pytest

import otp
from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.server.folder import open_folder
from ballot.server.options import ServerOptions
from otp.copies.records import CoordinationError, SqliteRecords
from otp.copies.store import Store, StoreError
from otp.core.system import safe_paths
from otp.core.system.file_systems import MissingFeature, lock_file
from otp.core.tree import DurableConfig
from otp.durable import folder as durable_folder


def failing(number):
    def call(*_, **__):
        raise OSError(number, os.strerror(number))

    return call


def naming(folder, feature):
    cause = f"the file system of {re.escape(str(folder))}.* does not support {feature}"
    return rf"{cause} \(.*\); choose a folder on a local disk"


@pytest.fixture
def without_locks(otp_disk_path, monkeypatch):
    monkeypatch.setattr(fcntl, "flock", failing(errno.ENOLCK))
    return otp_disk_path / "data"


def test_no_record_store_is_created_without_hard_links(otp_disk_path, monkeypatch):
    monkeypatch.setattr(os, "link", failing(errno.EPERM))

    with pytest.raises(CoordinationError, match=naming(otp_disk_path, "hard links")):
        SqliteRecords(otp_disk_path / "records.sqlite")
    assert os.listdir(otp_disk_path) == []


def test_a_lack_of_permission_is_not_blamed_on_the_file_system(otp_disk_path, monkeypatch):
    monkeypatch.setattr(os, "link", failing(errno.EACCES))

    with pytest.raises(CoordinationError, match="write permission"):
        SqliteRecords(otp_disk_path / "records.sqlite")


def test_a_lock_that_is_in_use_is_no_missing_feature(tmp_path):
    path = tmp_path / "lock"
    with open(path, "w") as first, open(path) as second:
        lock_file(first.fileno(), path)

        with pytest.raises(BlockingIOError):
            lock_file(second.fileno(), path)


def test_a_durable_child_needs_locks(without_locks):
    config = DurableConfig(dir=str(without_locks), shards=1, remember=1.0)

    with (
        pytest.raises(otp.Stop, match=naming(without_locks, "file locks")),
        durable_folder.refusing_os_errors(config),
    ):
        durable_folder.open_folder(config, pause=print)


def test_a_copy_needs_locks(without_locks):
    with pytest.raises(StoreError, match=naming(without_locks, "file locks")):
        Store(without_locks, key="a")


def test_a_server_needs_locks(without_locks):
    options = ServerOptions(url="https://vote.club.example", name="Club")

    with pytest.raises(MissingFeature, match=naming(without_locks, "file locks")):
        open_folder(without_locks, options)


@pytest.mark.parametrize("option", ["run_dir", "kept_dir"])
def test_a_cluster_needs_locks(without_locks, option):
    folders = {"run_dir": without_locks.with_name("runs"), option: without_locks}
    cluster = Cluster(**folders, data_dir=without_locks.with_name("ram"), other_ports=True)

    with pytest.raises(ClusterError, match=naming(without_locks, "file locks")), cluster:
        pass


def test_a_socket_names_its_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(socket.socket, "bind", failing(errno.EOPNOTSUPP))

    with (
        socket.socket(socket.AF_UNIX) as sock,
        pytest.raises(MissingFeature, match=naming(tmp_path, "Unix sockets")),
    ):
        safe_paths.bind(sock, str(tmp_path / "control.sock"))
