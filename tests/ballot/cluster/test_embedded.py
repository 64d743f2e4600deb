from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from ballot.cluster import embedded
from ballot.cluster.embedded import (
    LOCK,
    LOCK_TEXT,
    PORTS_APART,
    READY,
    Cluster,
    delete_abandoned_runs,
    find_cluster,
)
from ballot.cluster.node import ClusterError
from ballot.cluster.topology import embedded_members
from tests.support.errors import raises
from tests.support.ports import ports_in_a_row
from tests.support.process_settings import umask


def make_link(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder.symlink_to(folder.rename(folder.parent / "victim"))


def make_writable(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder.chmod(0o777)


def give_away(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if os.getuid() == 0:
        os.chown(folder, 12345, 12345)
    else:
        monkeypatch.setattr(os, "getuid", lambda: 12345)


@pytest.mark.parametrize("attack", [make_link, make_writable, give_away])
@pytest.mark.parametrize("option", ["data_dir", "run_dir"])
def test_a_folder_that_another_user_prepared_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, attack: object, option: str
) -> None:
    assert callable(attack)
    folders = {"data_dir": tmp_path / "ram", "run_dir": tmp_path / "runs"}
    abandoned = folders[option] / "abandoned"
    abandoned.mkdir(parents=True)
    (abandoned / LOCK).write_bytes(LOCK_TEXT)
    attack(folders[option], monkeypatch)
    with pytest.raises(ClusterError, match="you own"):
        Cluster(
            base_port=ports_in_a_row(9), data_dir=folders["data_dir"], run_dir=folders["run_dir"]
        )
    assert (abandoned / LOCK).exists()


def test_the_sockets_of_a_killed_run_are_deleted_if_its_path_is_long(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(embedded, "file_system_of", lambda path: "ext4")
    monkeypatch.setattr(Cluster, "_start", lambda cluster: None)
    runs = tmp_path / ("long" * 20)
    cluster = Cluster(base_port=ports_in_a_row(9), data_dir=tmp_path / "ram", run_dir=runs)
    cluster.__enter__()
    assert runs not in cluster.sockets.parents
    delete_abandoned_runs(runs)
    assert cluster.sockets.is_dir()  # the run is active
    for lock in cluster._locks:
        os.close(lock)  # as the kernel does for a killed process
    delete_abandoned_runs(runs)
    assert not cluster.sockets.exists()
    assert not cluster.run_dir.exists()


def test_folders_of_other_programs_stay(tmp_path: Path) -> None:
    """Many programs have a file with the name `lock`."""
    shop = tmp_path / "webshop"
    shop.mkdir()
    (shop / "data").write_text("precious")
    (shop / LOCK).touch()
    os.mkfifo(tmp_path / "queue")
    (tmp_path / "link").symlink_to(shop)
    delete_abandoned_runs(tmp_path)
    assert (shop / "data").read_text() == "precious"


def test_commands_find_the_cluster_that_is_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(embedded, "file_system_of", lambda path: "ext4")
    monkeypatch.setattr(Cluster, "_start", lambda cluster: None)
    runs, ram = tmp_path / "runs", tmp_path / "ram"
    with pytest.raises(ClusterError, match="no cluster is running; start one with"):
        find_cluster(runs)
    port = ports_in_a_row(18)
    one, two = (Cluster(base_port=port + i, data_dir=ram, run_dir=runs) for i in (0, 9))
    one.__enter__()
    with pytest.raises(ClusterError, match="the cluster is starting; try again when"):
        find_cluster(runs)
    (one.run_dir / READY).touch()
    assert find_cluster(runs).run_dir == one.run_dir
    two.__enter__()
    with pytest.raises(ClusterError, match=f"2 clusters .* --run-dir {one.run_dir}"):
        find_cluster(runs)
    assert find_cluster(one.run_dir).run_dir == one.run_dir
    for cluster in (one, two):
        cluster._clean_up()


def test_two_clusters_that_start_at_once_have_different_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither listens yet: the nodes need seconds to start."""
    monkeypatch.setattr(embedded, "file_system_of", lambda path: "ext4")
    monkeypatch.setattr(Cluster, "_start", lambda cluster: None)
    port = ports_in_a_row(2 * PORTS_APART)
    folders = {"data_dir": tmp_path / "ram", "run_dir": tmp_path / "runs"}
    clusters = [Cluster(base_port=port, other_ports=True, **folders) for _ in range(2)]
    clusters.append(Cluster(base_port=port, **folders))
    for cluster in clusters[:2]:
        cluster.__enter__()
    assert [cluster.base_port for cluster in clusters[:2]] == [port, port + PORTS_APART]
    assert clusters[1].environ()["BALLOT_BASE_PORT"] == str(port + PORTS_APART)
    fixed = f"cannot listen on 127.0.0.1:{port} for host: Address already in use; choose other"
    with pytest.raises(ClusterError, match=fixed):
        clusters[2].__enter__()
    clusters[0]._clean_up()
    clusters[2].__enter__()
    for cluster in clusters[1:]:
        cluster._clean_up()


class Exited:
    """A host that has stopped in order."""

    def wait(self) -> int:
        return 0

    def close(self) -> None:
        """Nothing runs."""


@pytest.fixture
def kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Cluster]:
    """Returns a cluster with `--dir` that starts no processes."""
    monkeypatch.setattr(embedded, "file_system_of", lambda path: "ext4")

    def start(cluster: Cluster) -> None:
        cluster.host = Exited()  # type: ignore[assignment]
        (cluster.run_dir / READY).touch()

    monkeypatch.setattr(Cluster, "_start", start)
    folders = {"run_dir": tmp_path / "runs", "data_dir": tmp_path / "ram"}
    folders["kept_dir"] = tmp_path / "kept"
    return lambda **options: Cluster(base_port=ports_in_a_row(9), **{**folders, **options})


def test_copies_are_on_the_disk_after_a_stop_and_in_ram_after_a_kill(
    kept: Callable[..., Cluster], tmp_path: Path
) -> None:
    with kept() as cluster:
        assert find_cluster(tmp_path / "runs").nodes == []
        copy = cluster.data_dir / "MI-A-1"
        copy.mkdir()
    assert not cluster.data_dir.exists()
    assert list((tmp_path / "runs").iterdir()) == []
    killed = kept()
    killed.__enter__()
    assert copy.exists()
    with raises(ClusterError, "kept", "another cluster", "--temporary"):
        kept().__enter__()
    for lock in killed._locks:
        os.close(lock)  # as the kernel does for a killed process
    delete_abandoned_runs(tmp_path / "ram")
    with kept():
        assert copy.exists()


def test_copies_run_on_the_disk_and_return_there_from_a_killed_run_in_ram(
    kept: Callable[..., Cluster], tmp_path: Path
) -> None:
    def vote(cluster: Cluster, expected: str, text: str) -> None:
        file = cluster.data_dir / "MI-A-1" / "data.mdb"
        file.parent.mkdir(exist_ok=True)
        assert (file.read_text() if file.exists() else "") == expected
        file.write_text(text)

    with kept(data_dir=None) as cluster:
        assert cluster.data_dir == tmp_path / "kept" / "copies"
        vote(cluster, "", "first")
    for ram, expected, text in (("one", "first", "second"), ("other", "second", "third")):
        killed = kept(data_dir=tmp_path / ram).__enter__()
        vote(killed, expected, text)
        for lock in killed._locks:
            os.close(lock)  # as the kernel does for a killed process
    with kept(data_dir=None) as cluster:
        vote(cluster, "third", "fourth")
    assert [*tmp_path.rglob("data.mdb")] == [cluster.data_dir / "MI-A-1" / "data.mdb"]


def test_a_kept_cluster_starts_again_with_the_umask_of_ubuntu(kept: Callable[..., Cluster]) -> None:
    with umask(0o002):
        with kept() as first:
            pass
        with kept() as second:
            assert second.id == first.id


def test_a_folder_that_cannot_be_kept_is_refused(
    kept: Callable[..., Cluster], tmp_path: Path
) -> None:
    home = tmp_path / "home"
    home.mkdir(mode=0o755)
    (home / "s").mkdir()
    with raises(ClusterError, "home", "other files"):
        kept(kept_dir=home).__enter__()
    assert (home / "s").exists()
    with kept():
        journals = tmp_path / "kept" / "journal"
        journals.mkdir()
        for node in embedded_members(16).nodes:
            (journals / f"{node}.sqlite").touch()
    with pytest.raises(ClusterError, match=r"copies on 16 nodes, .* start it with --nodes 16"):
        kept().__enter__()


def test_without_space_on_the_disk_the_copies_stay_in_ram(
    kept: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(embedded, "save_copies", full)
    with (
        pytest.raises(
            ClusterError, match=r"No space left on device; the elections are only in RAM"
        ),
        kept() as cluster,
    ):
        (cluster.data_dir / "MI-A-1").mkdir()
    assert (cluster.data_dir / "MI-A-1").exists()


def test_sites_have_the_public_names_that_links_use(tmp_path: Path) -> None:
    url = "https://{community}.example.org:8443"
    folders = {"run_dir": tmp_path / "runs", "data_dir": tmp_path / "ram"}
    port = ports_in_a_row(13)
    cluster = Cluster(base_port=port, web=True, public_url=url, free_bytes_min=0, **folders)
    options = cluster._site_options("MI")
    assert (options.port, options.public_name) == (port + 10, "mi.example.org")
    assert options.sites["NY"] == "https://ny.example.org:8443"
    assert options.local["NY"] == f"http://127.0.0.1:{port + 11}"
