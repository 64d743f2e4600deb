"""A temporary folder for programs that must see no other node, and leave nothing behind."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import pytest

from otp.core.system.disks import is_on_disk
from tests.support.orphans import GONE_SECONDS_MAX, MARK, describe, mark_session, marked

FOREIGN = ("OTP_", "PYTEST_ADDOPTS", "PYTEST_PLUGINS", "PYTHONOPTIMIZE")
"""Variables that change what a program does. The last one disables `assert`."""


@contextmanager
def sandbox() -> Iterator[Path]:
    """Yields a folder on a disk. Unlike `tmp_path`, its path is short enough for sockets."""
    parent = None if is_on_disk(tempfile.gettempdir()) else "/var/tmp"
    with tempfile.TemporaryDirectory(dir=parent) as folder, pytest.MonkeyPatch.context() as patch:
        session = os.environ.get(MARK, "")
        for name in [name for name in os.environ if name.startswith(FOREIGN)]:
            patch.delenv(name)
        patch.setenv("OTP_RUNS_DIR", f"{folder}/runs")
        patch.setenv("XDG_STATE_HOME", f"{folder}/state")
        patch.setenv("XDG_CONFIG_HOME", f"{folder}/config")
        patch.setenv("TMPDIR", folder)
        patch.setenv(MARK, session)
        mark = mark_session()
        try:
            yield Path(folder)
        finally:
            psutil.wait_procs(marked(mark), timeout=GONE_SECONDS_MAX)
            left = {process: describe(process) for process in marked(mark)}
            for process in left:
                with suppress(psutil.NoSuchProcess):
                    process.kill()
        assert not left, f"processes left running: {[*left.values()]}"
