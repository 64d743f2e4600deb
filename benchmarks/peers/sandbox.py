"""Runs one system in namespaces of its own, and asks it for measurements.

The network namespace has only loopback. The pid namespace ends every process with the run, and
lets the meters add up all processes without knowing the system.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import wait
from pathlib import Path
from typing import Final

import psutil

from benchmarks.peers.isolation import NotIsolated, quiet_environment
from benchmarks.peers.meters import Sample

ROOT: Final = Path(__file__).resolve().parents[2]
# The shell stays as process 1, which reaps orphans.
SETUP: Final = """
ip link set lo up
mount -t tmpfs tmpfs /dev/shm
STARTED_NS=$(date +%s%N) "$@"
exit
"""
ENTER: Final = (
    "unshare",
    "--net",
    "--pid",
    "--ipc",  # a killed PostgreSQL leaves shared memory behind
    "--mount-proc",
    "--kill-child",
    "sh",
    "-ec",
    SETUP,
    "sh",
)
REPLY_S_MAX: Final = 600.0  # Ray needs minutes to start its actors on a busy machine
NAMESPACE_S_MAX: Final = 60.0


def require_namespaces() -> None:
    """Raises NotIsolated if this machine or user cannot create the namespaces."""
    try:
        subprocess.run(
            [*ENTER, "true"], check=True, capture_output=True, text=True, timeout=NAMESPACE_S_MAX
        )
    except (OSError, subprocess.SubprocessError) as error:
        cause = str(getattr(error, "stderr", None) or error).strip()
        raise NotIsolated(
            f"cannot create a network namespace ({cause}), and no peer runs without one; "
            "run as root, with util-linux and iproute2 installed"
        ) from None


class Sandbox:
    """A running system. `start` is the time from its new interpreter to its first answer."""

    def __init__(self, module: str, process: subprocess.Popen[str]) -> None:
        self._module = module
        self._process = process
        self.start = self._reply("start")

    def measure(self, workload: str) -> Sample:
        """Runs a method of the system. The sample is empty if the system lacks the feature."""
        print(workload, file=self._process.stdin, flush=True)
        return self._reply(workload)

    def _reply(self, workload: str) -> Sample:
        assert self._process.stdout is not None
        if not wait([self._process.stdout.fileno()], REPLY_S_MAX):
            raise RuntimeError(f"{self._module}: `{workload}` took more than {REPLY_S_MAX:g} s")
        if not (line := self._process.stdout.readline()):
            raise RuntimeError(f"{self._module} failed during `{workload}`; see its log above")
        sample: Sample = json.loads(line)
        return sample


@contextmanager
def sandbox(module: str, folder: Path) -> Iterator[Sandbox]:
    """Starts a module of `systems`, with its data in `folder`. Ends it with kill -9."""
    require_namespaces()
    command = [*ENTER, sys.executable, "-m", "benchmarks.peers.inside", module]
    # Not in TMPDIR: the paths of Ray's sockets would soon be too long.
    with tempfile.TemporaryDirectory(prefix="peer", dir="/tmp") as home:
        environ = quiet_environment(Path(home))
        environ["PYTHONPATH"] = str(ROOT)
        environ["OPENBLAS_NUM_THREADS"] = "1"  # its idle threads spin, which counts as CPU time
        pipe = subprocess.PIPE
        # Linux shares a busy CPU among sessions, and our node always has one of its own.
        with subprocess.Popen(
            command,
            cwd=folder,
            env=environ,
            stdin=pipe,
            stdout=pipe,
            text=True,
            start_new_session=True,
        ) as process:
            try:
                yield Sandbox(module, process)
            finally:
                # Kill process 1 and not `unshare`, which then waits until all others have ended.
                with suppress(psutil.NoSuchProcess):
                    for first in psutil.Process(process.pid).children():
                        first.kill()
