"""Nodes of a Python that was built for glibc 2.17 and Linux 3.10, as those of conda are."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

REMOVE = """
import fcntl, os, signal
for module, names in (
    (os, "memfd_create pidfd_open copy_file_range getrandom preadv2 P_PIDFD"),
    (signal, "pidfd_send_signal"),
    (fcntl, "F_ADD_SEALS F_GET_SEALS"),
):
    for name in dir(module):
        if name in names.split() or name.startswith(("MFD_", "GRND_", "RWF_", "F_SEAL_")):
            delattr(module, name)
"""
"""A `sitecustomize`: all Pythons of a node execute it first."""
SCRIPT = """
import os, sys
import otp

class Measure(otp.Request[tuple[int, int]], frozen=True):
    data: bytes

class Measures(otp.GenServer):
    def handle_call(self, request: Measure, sender):
        assert not hasattr(os, "memfd_create") and not hasattr(os, "pidfd_open")
        return len(request.data), os.getuid()

if __name__ == "__main__":
    user = "65534" if os.getuid() == 0 else None
    children = [
        otp.ChildSpec("own", Measures),
        otp.ChildSpec("other", Measures, user=user),
        otp.ChildSpec("program", command=["sleep", "1000"]),
    ]
    with otp.start(otp.Supervisor("root", children), isolation=sys.argv[1]) as node:
        for name in ("own", "other"):
            print(*node.call(name, Measure(bytes(5_000_000))))
"""


@pytest.mark.long
@pytest.mark.parametrize("isolation", ["none", "pidns"])
def test_a_node_runs_without_functions_of_newer_systems(
    tmp_path: Path, request: pytest.FixtureRequest, isolation: str
) -> None:
    if isolation == "pidns":
        request.getfixturevalue("pidns")
    tmp_path.chmod(0o755)
    (tmp_path / "sitecustomize.py").write_text(REMOVE)
    (tmp_path / "script.py").write_text(SCRIPT)
    done = subprocess.run(
        [sys.executable, str(tmp_path / "script.py"), isolation],
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    own = os.getuid()
    expected = f"5000000 {own}\n5000000 {own or 65534}\n"
    assert (done.returncode, done.stdout) == (0, expected), done.stderr
