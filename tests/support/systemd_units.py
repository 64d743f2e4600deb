"""Lets systemd check a unit file."""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest


def verify_unit(unit: Path, *, user: bool = False, **environ: str) -> None:
    """Fails if systemd refuses the unit, or warns about it or its drop-ins."""
    if shutil.which("systemd-analyze") is None:
        pytest.skip("needs systemd-analyze")
    # The system's own units put sockets there, and `tmp_path` can be too long for a socket.
    with tempfile.TemporaryDirectory() as runtime_dir:
        done = subprocess.run(
            ["systemd-analyze", "verify", "--user" if user else "--system", str(unit)],
            env={**os.environ, "XDG_RUNTIME_DIR": runtime_dir, **environ},
            capture_output=True,
            text=True,
            check=False,
        )
    # It also warns about other units of the host. Older versions lack `--recursive-errors=no`.
    ours = re.compile(rf"{re.escape(str(unit))}|(^|\s){re.escape(unit.name)}")
    warnings = [line for line in done.stderr.splitlines() if ours.search(line)]
    assert (done.returncode, warnings) == (0, []), done.stderr
