"""A node finds its latest copies wherever it has left them, and never takes up older ones."""

from __future__ import annotations

import itertools
import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from ballot.cluster import node
from ballot.cluster.node import ClusterError, NodeFile, node_id, save_node, take_over_copies
from tests.support.errors import raises

NAME, KEYS = "MI-A-1", ("lake~board", "lake~site")
DISK, EARLIER, OTHER = "", "shm", "other"
"""Values of `memory_dir`. Versions up to 0.9.0 use the second one by default."""


class Killed(BaseException):
    """The process ends at this point."""


class Machine:
    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder = folder
        folder.mkdir(0o700)
        for name in ("disk", EARLIER, OTHER):
            (folder / name).mkdir(0o700)
        monkeypatch.setattr(node, "EARLIER_MEMORY_DIR", folder / EARLIER)
        node_id(folder / "disk", NAME)  # an earlier version has run here

    def file(self, memory_dir: str) -> NodeFile:
        return NodeFile(
            name=NAME,
            listen="",
            token_file="",
            disk_dir=str(self.folder / "disk"),
            memory_dir=memory_dir and str(self.folder / memory_dir),
        )

    def start(self, memory_dir: str) -> list[str]:
        """Returns the copies with which the node would vote."""
        take_over_copies(file := self.file(memory_dir))
        return [path.read_text() for path in file.copies_dir.glob("*/data.mdb")]

    def vote(self, memory_dir: str, text: str) -> None:
        folder = self.file(memory_dir).copies_dir
        folder.mkdir(0o700, exist_ok=True)
        for key in KEYS:
            (folder / key).mkdir(exist_ok=True)
            (folder / key / "data.mdb").write_text(text)

    def lose_ram(self) -> None:
        for name in (EARLIER, OTHER):
            shutil.rmtree(self.folder / name / NAME, ignore_errors=True)

    def folders(self) -> set[Path]:
        return {path.parent.parent for path in self.folder.rglob("data.mdb")}


@pytest.fixture(autouse=True)
def no_waits(monkeypatch):
    """`tests/system/power` checks the syncs."""
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path / "machine", monkeypatch)


@pytest.mark.parametrize("left", ["in RAM", "saved", "saved, and rebooted"])
def test_copies_move_to_the_disk_at_the_first_start(machine, left):
    machine.vote(EARLIER, "old")
    if left != "in RAM":
        save_node(machine.file(DISK))
    if left == "saved, and rebooted":
        machine.lose_ram()
    assert machine.start(DISK) == ["old", "old"]
    assert machine.folders() == {machine.folder / "disk" / f"copies-{NAME}"}


def test_each_file_and_name_is_on_the_disk_before_the_old_copies_go(machine, monkeypatch):
    """A real ext4 cannot show that: it syncs the names of a file together with its content."""
    machine.vote(EARLIER, "old")
    disk, ram = machine.file(DISK).copies_dir, machine.file(EARLIER).copies_dir
    unnamed, named = set(), set()

    def note(descriptor):
        if ram.exists():
            (named if disk.exists() else unnamed).add(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(os, "fsync", note)
    machine.start(DISK)
    assert {path.stat().st_ino for path in (disk, *disk.rglob("*"))} <= unnamed
    assert disk.parent.stat().st_ino in named


def kill_at(step: int, monkeypatch: pytest.MonkeyPatch) -> None:
    steps = itertools.count()

    def mortal(function):
        def call(*arguments, **options):
            if next(steps) >= step:  # also each attempt to clean up
                raise Killed
            return function(*arguments, **options)

        return call

    for name in ("rename", "replace", "unlink", "rmdir", "mkdir", "fsync"):
        monkeypatch.setattr(os, name, mortal(getattr(os, name)))
    monkeypatch.setattr(shutil, "copyfile", mortal(shutil.copyfile))


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "killed", "after"),
    [
        (EARLIER, DISK, DISK),
        (EARLIER, DISK, EARLIER),
        (DISK, OTHER, OTHER),
        (DISK, OTHER, DISK),
        (OTHER, EARLIER, OTHER),
        (OTHER, EARLIER, DISK),
    ],
)
def test_a_move_can_be_killed_at_each_step(tmp_path, monkeypatch, before, killed, after):
    for step in itertools.count():
        machine, has_finished = Machine(tmp_path / str(step), monkeypatch), False
        if before != EARLIER:
            machine.start(before)
        machine.vote(before, "old")
        with monkeypatch.context() as patch, suppress(Killed):
            kill_at(step, patch)
            has_finished = bool(machine.start(killed))
        assert machine.start(after) == ["old", "old"], step
        machine.vote(after, "new")
        for memory_dir in (before, killed):
            assert machine.start(memory_dir) == ["new", "new"], step
        if has_finished:
            break
    assert step > 5


def test_copies_that_went_back_to_ram_do_not_return_after_a_power_cut(machine):
    machine.start(DISK)
    machine.vote(DISK, "old")
    assert machine.start(OTHER) == ["old", "old"]
    machine.vote(OTHER, "new")
    machine.lose_ram()
    assert machine.start(DISK) == []


@pytest.mark.parametrize("is_saved", [False, True])
def test_a_rollback_and_a_second_upgrade_keep_the_latest_copies(machine, is_saved):
    machine.start(DISK)
    machine.vote(DISK, "old")
    machine.file(DISK).copies_dir.rename(machine.file(EARLIER).copies_dir)  # as 0.9.0 does
    machine.vote(EARLIER, "new")
    if is_saved:
        save_node(machine.file(DISK))
    assert machine.start(DISK) == ["new", "new"]
    assert machine.folders() == {machine.file(DISK).copies_dir}


@pytest.mark.parametrize("disk", ["new", "copied"])
def test_another_node_with_the_same_name_leaves_the_copies_in_ram_alone(machine, monkeypatch, disk):
    staging = Machine(machine.folder.with_name("staging"), monkeypatch)
    monkeypatch.setattr(node, "EARLIER_MEMORY_DIR", machine.folder / EARLIER)
    machine.start(EARLIER)
    machine.vote(EARLIER, "live")
    (staging.folder / "disk" / f"{NAME}.id").unlink()
    if disk == "copied":
        shutil.copytree(machine.folder / "disk", staging.folder / "disk", dirs_exist_ok=True)

    assert staging.start(DISK) == []
    node_id(staging.folder / "disk", NAME)
    assert staging.start(DISK) == []
    staging.vote(DISK, "test")
    assert staging.start(DISK) == ["test", "test"]
    assert machine.start(EARLIER) == ["live", "live"]


def test_a_node_does_not_guess_which_of_two_folders_is_newer(machine):
    machine.start(OTHER)
    machine.vote(OTHER, "one")
    machine.vote(EARLIER, "another")
    with raises(ClusterError, f"{OTHER}/{NAME}", f"{EARLIER}/{NAME}"):
        machine.start(DISK)
    assert len(machine.folders()) == 2


def test_another_path_to_the_same_folder_moves_nothing(machine):
    machine.start(OTHER)
    machine.vote(OTHER, "old")
    (machine.folder / "link").symlink_to(".")
    assert machine.start(f"link/{OTHER}") == ["old", "old"]


def test_a_copy_of_the_disk_leaves_the_original_alone(machine, monkeypatch):
    machine.start(OTHER)
    machine.vote(OTHER, "old")
    copy = Machine(machine.folder.with_name("copy"), monkeypatch)
    shutil.copytree(machine.folder / "disk", copy.folder / "disk", dirs_exist_ok=True)
    assert copy.start(DISK) == []
    assert machine.start(OTHER) == ["old", "old"]


def test_copies_that_anybody_could_have_written_are_ignored(machine):
    machine.vote(EARLIER, "forged")
    (machine.folder / EARLIER).chmod(0o777)
    assert machine.start(DISK) == []


def test_a_full_disk_keeps_the_copies_in_ram(machine, monkeypatch):
    def full(source, target):
        Path(target).touch()
        raise OSError(28, "No space left on device")

    machine.vote(EARLIER, "old")
    with monkeypatch.context() as patch, raises(ClusterError, NAME, "No space left"):
        patch.setattr(shutil, "copyfile", full)
        machine.start(DISK)
    assert machine.folders() == {machine.file(EARLIER).copies_dir}
    assert machine.start(DISK) == ["old", "old"]
