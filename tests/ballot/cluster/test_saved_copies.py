from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from ballot.cluster.saved_copies import load_copies, save_copies


@pytest.fixture
def folders(tmp_path: Path) -> tuple[Path, Path]:
    ram, disk = tmp_path / "ram", tmp_path / "disk" / "copies"
    disk.parent.mkdir()
    write(ram, "first")
    return ram, disk


def write(ram: Path, text: str, node: str = "MI-A-1") -> None:
    copy = ram / node / "lake~site"
    copy.mkdir(parents=True, exist_ok=True)
    (copy / "data.mdb").write_text(text)


def read(ram: Path) -> dict[str, str]:
    return {path.parent.parent.name: path.read_text() for path in ram.glob("*/*/data.mdb")}


def test_copies_return_once(folders: tuple[Path, Path]) -> None:
    ram, disk = folders
    save_copies(ram, disk)
    shutil.rmtree(ram)
    ram.mkdir()
    load_copies(disk, ram)
    assert read(ram) == {"MI-A-1": "first"}
    shutil.rmtree(ram)  # a power failure
    ram.mkdir()
    load_copies(disk, ram)
    assert read(ram) == {}
    assert list(disk.parent.iterdir()) == []


def test_copies_of_a_killed_cluster_stay(folders: tuple[Path, Path]) -> None:
    ram, disk = folders
    load_copies(disk, ram)
    assert read(ram) == {"MI-A-1": "first"}


def test_a_stop_that_was_interrupted_leaves_no_mixture(
    folders: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    ram, disk = folders
    write(ram, "first", "MI-B-1")
    monkeypatch.setattr(Path, "rename", lambda *_: (_ for _ in ()).throw(KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        save_copies(ram, disk)
    monkeypatch.undo()
    write(ram, "second")  # the cluster has run again meanwhile
    load_copies(disk, ram)
    assert read(ram) == {"MI-A-1": "second", "MI-B-1": "first"}
    save_copies(ram, disk)
    shutil.rmtree(ram / "MI-A-1")  # killed while it deleted the folder
    load_copies(disk, ram)
    assert read(ram) == {"MI-A-1": "second", "MI-B-1": "first"}


def test_a_start_without_enough_memory_keeps_the_copies(
    folders: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    ram, disk = folders
    save_copies(ram, disk)

    def full(*_: object, **__: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(shutil, "copyfile", full)
    with pytest.raises(OSError, match="No space"):
        load_copies(disk, ram)
    monkeypatch.undo()
    load_copies(disk, ram)
    assert read(ram) == {"MI-A-1": "first"}


@pytest.mark.long
def test_many_sleepers_return_with_their_marks_but_without_locks(
    folders: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    ram, disk = folders
    synced: list[Path] = []
    monkeypatch.setattr("ballot.cluster.saved_copies.sync", synced.append)
    for number in range(40):
        write(ram, "log", node := f"MI-A-{number}")
        for name in ("asleep", "lock.mdb"):
            (ram / node / "lake~site" / name).write_text(name)
    save_copies(ram, disk)
    names = [path.name for path in disk.glob("*/*/*")]
    assert sorted(names) == ["asleep"] * 40 + ["data.mdb"] * 40
    assert len(synced) == len([*disk.rglob("*")]) + 2  # the folder itself, and its parent
    load_copies(disk, ram)
    assert sorted(path.name for path in ram.glob("*/*/*")) == sorted(names)
