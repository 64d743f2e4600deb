"""Rehearses an upgrade on a private node, so that a broken version fails there.

In a real upgrade, the node and then its zygote execute the new version. From then on, a crash of
that version would kill all programs. So it first starts a node of its own, and upgrades that node
to the same version. One test program, with a socket, a readiness check and output, must survive.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from otp.client import start
from otp.client.control.upgrade import outcome_of
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import NODE_DIR
from otp.core.errors import OtpError
from otp.core.imports import importer
from otp.core.protocol.frames import NodeConfig
from otp.core.requests import NodeInfo, Upgrade
from otp.core.system.notify import VARIABLE
from otp.spec.loader import load
from otp.spec.tree import LogOptions
from otp.upgrade.handover import Version

STEP_SECONDS_MAX = 30.0
"""The limit for the private node's start, and again for its handover."""
STOP_SECONDS_MAX = 10.0
LIFE_SECONDS_MAX = 180.0
"""The test program exits after this time, or when this process does. It is `essential`, so the
private node then stops too, even if this command was killed."""
FOLDER_CHARS_MAX = 50
"""A longer folder would leave no room for the names of sockets."""

_PROGRAM = """\
import os, socket, sys, time
address = os.environ["NOTIFY_SOCKET"].replace("@", "\\0", os.environ["NOTIFY_SOCKET"][0] == "@")
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", address)
deadline = time.monotonic() + float(sys.argv[2])
while os.path.exists("/proc/" + sys.argv[1]) and time.monotonic() < deadline:
    print("running", flush=True)
    time.sleep(0.1)
"""


def rehearse(environ: Mapping[str, str]) -> None:
    """Raises OtpError unless this installation can take over a program, with these variables."""
    with tempfile.TemporaryDirectory(prefix="otp-", dir=_short_folder()) as folder:
        private = {name: value for name, value in environ.items() if name != VARIABLE}
        private["XDG_STATE_HOME"] = folder
        errors = Path(folder, "errors")
        try:
            _hand_over(_config(folder), private, errors)
        except OtpError as error:
            # The last line of a traceback says more than a lost connection.
            lines = errors.read_text(errors="replace").splitlines() if errors.exists() else []
            cause = lines[-1] if lines else error
            raise OtpError(f"this otp has failed a rehearsal on a private node: {cause}") from None


def _short_folder() -> str | None:
    usual = ""
    with suppress(FileNotFoundError):  # a read-only container may have only /dev/shm
        usual = tempfile.gettempdir()
    for folder in (usual, "/tmp", "/dev/shm"):
        if len(folder) <= FOLDER_CHARS_MAX and os.access(folder, os.W_OK):
            return folder
    return None


def _config(folder: str) -> NodeConfig:
    script = Path(folder, "program.py")
    script.write_text(_PROGRAM, encoding="utf-8")
    arguments = [str(script), str(os.getpid()), str(LIFE_SECONDS_MAX)]
    program = {
        "id": "program",
        "command": [sys.executable, "-I", "-S", *arguments],
        "socket": os.path.join(folder, "program.sock"),
        "ready": "notify",
        "restart": "temporary",
        "essential": True,
    }
    file = Path(folder, "tree.yaml")
    file.write_bytes(msgspec.json.encode({"id": "rehearsal", "children": [program]}))

    config = start.make_config(
        load(file),
        saves_code=True,
        name="upgrade-rehearsal",
        run_dir=os.path.join(folder, "node"),
        logs=LogOptions(),
    )
    return msgspec.structs.replace(config, detached=True, upgradable=True)


def _hand_over(config: NodeConfig, environ: dict[str, str], errors: Path) -> None:
    variables = importer.with_python_path(environ) | {NODE_DIR: config.run_dir}
    version = msgspec.msgpack.encode(Version.here(config, variables))
    with errors.open("wb") as stream:
        process, lifeline = start.start_process(
            config, environ, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=stream
        )

    try:
        with closing(lifeline):
            start.wait_until_started(config, process, lifeline, STEP_SECONDS_MAX)
        before = _running_programs(config.run_dir)
        with closing(ControlConnection.of(config.run_dir)) as control:
            refusal = control.ask(Upgrade(version, may_return=False, timeout=STEP_SECONDS_MAX))
        if refusal is not None:
            raise OtpError(refusal.cause)

        try:
            result = outcome_of(config.run_dir, STEP_SECONDS_MAX)
        except OtpError:  # its text would sound as if the real node had failed
            raise OtpError("that node has exited or hung") from None
        if result.problem:
            raise OtpError(result.problem)
        if _running_programs(config.run_dir) != before:
            raise OtpError("its program did not keep running")
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(STOP_SECONDS_MAX)
        process.kill()  # its zygote then kills the program
        process.wait(STOP_SECONDS_MAX)


def _running_programs(run_dir: str) -> list[int]:
    with closing(ControlConnection.of(run_dir)) as control:
        rows = control.ask(NodeInfo())
    return [row.pid for row in rows if row.type == "program" and row.status == "running"]
