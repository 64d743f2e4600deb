"""An ext4 image on a loop device. Unlike a kill, its power cut also loses the page cache."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

IMAGE_BYTES = 256 << 20
SECONDS_MAX = 60
OPTIONS = "loop,commit=600,noauto_da_alloc"
"""ext4 must not hide a missing sync: no periodic commit, and no flush when a file is replaced."""


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, timeout=SECONDS_MAX)


class Disk:
    def __init__(self, scratch: Path) -> None:
        self.path = scratch / "disk"
        self._image = scratch / "disk.img"
        self._survivor = scratch / "survivor.img"

    @contextmanager
    def mounted(self) -> Iterator[Disk]:
        """Mounts an empty file system, or skips the test."""
        if os.geteuid() != 0:
            pytest.skip("needs root, to mount an ext4 image")
        if not shutil.which("mkfs.ext4"):
            pytest.skip("needs mkfs.ext4, from the package e2fsprogs")
        self.path.mkdir()
        self._image.touch()
        os.truncate(self._image, IMAGE_BYTES)
        # The guard unmounts when its input ends, so also if pytest is killed.
        guard = subprocess.Popen(
            ["sh", "-c", 'read _; umount --lazy --quiet "$0"', self.path],
            stdin=subprocess.PIPE,
            start_new_session=True,
        )
        try:
            _run("mkfs.ext4", "-q", "-b", "4096", self._image)
            try:
                self._mount()
            except subprocess.CalledProcessError, FileNotFoundError:
                pytest.skip("needs a loop device, and the permission to mount it")
            yield self
        finally:
            guard.communicate(timeout=SECONDS_MAX)
            self._image.unlink()
            self._survivor.unlink(missing_ok=True)

    def flush(self) -> None:
        _run("sync", "--file-system", self.path)

    def cut_power(self) -> None:
        """Keeps what the device has received so far. Later writes are lost at `reboot`."""
        deadline = time.monotonic() + SECONDS_MAX
        written_at = None
        while written_at != (written_at := self._image.stat().st_mtime_ns):  # no torn copy
            assert time.monotonic() < deadline, "the disk was never idle long enough for a copy"
            _run("cp", "--sparse=always", self._image, self._survivor)

    def reboot(self) -> None:
        _run("umount", "--lazy", self.path)  # the loop device goes with its last user
        self._survivor.replace(self._image)
        self._mount()

    def _mount(self) -> None:
        _run("mount", "-o", OPTIONS, self._image, self.path)
