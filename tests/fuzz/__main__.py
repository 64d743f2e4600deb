"""`python -m tests.fuzz --seconds N [--seed S]`: sends frames to a node, looks for crashes.

The frames come from clients that have the authkey. They go to the mailroom, by its Unix socket and
by TCP, and to the control socket. No node, mailroom, logger or worker may crash.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import secrets
import socket
import sys
import tempfile
import time
from collections import deque
from multiprocessing.connection import Client
from pathlib import Path
from random import Random
from typing import Any

import otp
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import socket_in
from otp.core.network.transport import with_length
from otp.core.requests import GetDeclared, Subscribe
from tests.fuzz.frames import Frames
from tests.support.mistakes import MistakesFile
from tests.support.ports import ports_in_a_row

KEY = b"the key of the fuzzer"
CONNECTIONS_MAX = 16
"""Connections that stay open. The oldest is closed first."""
SHOWN_MAX = 10
"""The last writes, which are printed after a crash."""
CHECK_ROUNDS = 50
"""After so many writes, a call to a process that gets no frames must succeed."""
READ_SECONDS = 0.01
"""How long a client waits for a reply, before it goes on."""
JOBS_MAX = 20
"""More dynamic children are terminated."""


class Victim(otp.GenServer):
    """Accepts all messages."""

    trap_exit = True

    def handle_call(self, request: Any, sender: otp.From[Any]) -> Any:
        return None

    def handle_cast(self, message: Any) -> None: ...

    def handle_info(self, message: Any) -> None: ...


def tree() -> otp.Supervisor:
    child = otp.ChildSpec
    pool = otp.Supervisor("pool", max_restarts=10**9, give_up="wait 1s")
    template = child("job", "tests.fuzz.__main__:Victim", restart="temporary")
    jobs = otp.Supervisor("jobs", strategy="simple_one_for_one", children=[template])
    return otp.Supervisor(
        "root",
        max_restarts=10**9,
        children=[
            child("witness", "tests.fuzz.__main__:Victim"),
            child("victim", "tests.fuzz.__main__:Victim"),
            child("sleeper", command=["sleep", "1000"]),
            pool,
            jobs,
        ],
    )


class Fuzzer:
    """Sends frames to one node until the time is over or a process crashes."""

    def __init__(self, node: otp.StartedNode, seed: int, port: int) -> None:
        self._node, self._random = node, Random(seed)
        self._address = ("127.0.0.1", port)
        self._reports = ControlConnection.of(node.run_dir)
        self._reports.ask(Subscribe())
        declared = self._reports.ask(GetDeclared()).tree
        pids = [str(node.whereis(name)) for name in ("victim", "pool")]
        self._frames = Frames(self._random, declared, f"127.0.0.1:{port}", pids)
        self._open: deque[socket.socket] = deque()
        self._last: deque[str] = deque(maxlen=SHOWN_MAX)
        self.writes = 0

    def run(self, seconds: float) -> str:
        """Returns the problem, or an empty text."""
        end = time.monotonic() + seconds
        problem = ""
        while not problem and time.monotonic() < end:
            try:
                self._write()
            except (OSError, EOFError) as error:
                problem = self._check() or f"cannot connect: {error}"
            if self.writes % CHECK_ROUNDS == 0:
                problem = problem or self._check()
        problem = problem or self._check()
        return "\n".join([problem, "the last writes:", *self._last]) if problem else ""

    def _write(self) -> None:
        """Sends some frames at once, over a new connection or one that is open."""
        target = self._random.choice(("control.sock", "mailroom.sock", "tcp"))
        make = self._frames.control_request if target == "control.sock" else self._frames.message
        frames = self._frames.some(make)
        self.writes += 1
        self._last.append(f"{target}: {frames}"[:2000])
        sock = self._connect(target)
        with contextlib.suppress(OSError):  # the node has closed the connection
            sock.sendall(b"".join(map(with_length, frames)))
            if self._random.random() < 0.5:
                sock.recv(65536)
        self._open.append(sock)
        if len(self._open) > CONNECTIONS_MAX or self._random.random() < 0.3:
            self._open.popleft().close()

    def _connect(self, target: str) -> socket.socket:
        if target == "tcp":
            with Client(self._address, authkey=KEY) as connection:
                sock = socket.socket(fileno=os.dup(connection.fileno()))
        else:
            sock = socket.socket(socket.AF_UNIX)
            sock.connect(socket_in(self._node.run_dir, target))
        sock.settimeout(READ_SECONDS)
        return sock

    def _check(self) -> str:
        """Returns what has crashed. Starts the victim again, which frames may have terminated."""
        try:
            self._node.call("witness", "are you there?", timeout=30)
            for info in self._node.which_children("jobs")[JOBS_MAX:]:
                self._node.terminate_child("jobs", str(info.process))
            with contextlib.suppress(otp.SupervisorError):
                self._node.restart_child("/", "victim")
            while (report := self._reports.report(time.monotonic())) is not None:
                if _is_crash(report):
                    return str(report)
        except (otp.OtpError, EOFError) as error:
            return f"{type(error).__name__}: {error}"
        return ""


def _is_crash(report: Any) -> bool:
    """Whether a process of the node crashed, or a worker that had started."""
    if isinstance(report, otp.ChildExited):
        own = report.path.startswith("otp/") or report.path == "root/witness"
        return own or (report.reason.kind == "crash" and report.path == "root/victim")
    return isinstance(report, otp.NodeFault) and "ignored an invalid signal" not in report.text


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__)
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(2**32))
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    port = ports_in_a_row(1)
    with tempfile.TemporaryDirectory() as folder:
        key = Path(folder, "key")
        key.write_bytes(KEY)
        key.chmod(0o600)
        logs = otp.LogOptions(output="none", dir=f"{folder}/logs")
        with otp.start(
            tree(), name="a", listen=f"127.0.0.1:{port}", authkey_file=str(key), logs=logs
        ) as node:
            print(f"node process {node.pid}", flush=True)
            fuzzer = Fuzzer(node, options.seed, port)
            problem = fuzzer.run(options.seconds)
    print(problem or f"{fuzzer.writes} writes, no crash")
    return 1 if problem else 0


if __name__ == "__main__":
    with MistakesFile():
        sys.exit(main())
