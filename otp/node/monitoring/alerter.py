"""Keeps the process of `node: alerts` running: see `otp.alerts`.

That process is a direct child of the node. The node's other services wait until the zygote has
imported the app, which may hang. The node itself waits for it only after the tree is down.
"""

from __future__ import annotations

import os
import signal
import socket
import sys
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress

import msgspec

from otp.core.loop.contained_reactor import contained_callbacks
from otp.core.loop.reactor import Reactor, Timer
from otp.core.protocol.alert_tasks import (
    FAILED_ALERT,
    MESSAGE_BYTES_MAX,
    AlertTask,
    missing_command,
)
from otp.core.protocol.frames import NodeConfig
from otp.core.requests import AlertRound, Condition
from otp.core.system.frozen import python_command
from otp.core.system.linux import spawn_session
from otp.core.tree import WireSupervisor
from otp.supervisor.calls import Respond

RESTART_SECONDS = 5.0
ROUND_SECONDS_MAX = 300.0
"""The node replaces a process that needs longer for one check and its alerts."""
LAST_SECONDS_MAX = 15.0
"""How long a node that has failed waits for its last alert."""
REASON_CHARS_MAX = 2000
TESTS_MAX = 8
"""How many `otp test-alert` may wait at once."""


class Alerter:
    """The node's side of `alerts`. `conditions` has the warnings about them, by kind."""

    def __init__(
        self, config: NodeConfig, reactor: Reactor, report_problem: Callable[[str], None]
    ) -> None:
        assert config.alerts is not None
        self._config = NodeConfig(
            config.name,
            config.run_dir,
            WireSupervisor(config.root.id),
            authkey=b"",
            folder=config.folder,
            is_unnamed=config.is_unnamed,
            alerts=config.alerts,
        )
        self._silence_max = config.alerts.every + ROUND_SECONDS_MAX
        self._has_command = bool(config.alerts.command)
        self._reactor = contained_callbacks(reactor, self.recover)
        self._report_problem = report_problem
        self._pid = 0
        self._socket: socket.socket | None = None
        self._timer: Timer | None = None  # the next start, or the limit of the process's silence
        self._tests = deque[Respond]()
        self.conditions: dict[str, Condition] = {}
        self._error_at_start = missing_command(config.alerts)

    def start(self) -> None:
        """Starts the process. It is restarted without limit, until `stop`."""
        try:
            self._socket = self._spawn("")
        except OSError as error:
            self._lost(f"cannot start: {error.strerror}")
            return
        self._reactor.read(self._socket, self._receive)
        self._expect_round()
        if self._error_at_start:  # a script may ask for the status before the first check is over
            self._set_errors({FAILED_ALERT: self._error_at_start})
            self._error_at_start = ""

    def _spawn(self, failure: str) -> socket.socket:
        """Its own session keeps Ctrl-C from it, and lets the node kill the command with it."""
        command = python_command("otp.alerts.process")
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with ours, theirs:
            task = AlertTask(self._config, failure)
            ours.send(msgspec.msgpack.encode(task), socket.MSG_DONTWAIT)
            self._pid = spawn_session(command, stdin=theirs.fileno(), discards_output=True)
            return socket.socket(fileno=ours.detach())

    def stop(self) -> None:
        """Kills the process, which ends the pings. The node reaps it like an orphan."""
        self._kill()  # before the socket closes, which would mean that the node has died
        if self._timer is not None:
            self._timer.cancel()
        if self._socket is not None:
            self._reactor.forget(self._socket)
            self._socket.close()
            self._socket = None
        while self._tests:
            self._tests.popleft()(_refusal("the process that sends alerts has exited; try again"))

    def _kill(self) -> None:
        if self._pid:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._pid, signal.SIGKILL)
        self._pid = 0

    def test(self, respond: Respond) -> None:
        """Answers `SendTestAlert`."""
        if self._socket is None:
            respond(_refusal("the process that sends alerts is not running; see `otp status`"))
        elif len(self._tests) >= TESTS_MAX:
            respond(_refusal(f"{TESTS_MAX} tests are already waiting; try again later"))
        else:
            self._tests.append(respond)
            with suppress(OSError):  # `_receive` notices an exit
                self._socket.send(b"test", socket.MSG_DONTWAIT)

    def send_last(self, failure: str) -> None:
        """Reports why the node exits, and waits for that. Blocks for at most `LAST_SECONDS_MAX`.

        It takes a new process, since the old one may be waiting for a monitor or for this node.
        """
        self.stop()
        if not self._has_command:
            return
        error = "the last alert could not be sent"
        # The reason may name a file whose name is not UTF-8.
        reason = failure.encode(errors="backslashreplace").decode()[:REASON_CHARS_MAX]
        deadline = time.monotonic() + LAST_SECONDS_MAX
        with suppress(OSError, msgspec.DecodeError), self._spawn(reason) as connection:
            try:
                connection.settimeout(LAST_SECONDS_MAX)
                error = _decode(connection.recv(MESSAGE_BYTES_MAX)).errors.get(FAILED_ALERT, "")
                connection.settimeout(max(0.0, deadline - time.monotonic()))
                connection.recv(1)  # it exits with the last process that the command started
            finally:
                self._kill()
        if error:
            with suppress(OSError):
                print(f"otp: node {self._config.name}: {error}", file=sys.stderr)

    def _receive(self) -> None:
        assert self._socket is not None
        try:
            result = _decode(self._socket.recv(MESSAGE_BYTES_MAX))
        except OSError, msgspec.DecodeError:
            self._lost("has exited")
            return
        self._expect_round()
        self._set_errors(result.errors)
        if result.is_test and self._tests:
            self._tests.popleft()(result)

    def _expect_round(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._reactor.after(self._silence_max, lambda: self._lost("was stuck"))

    def recover(self, problem: str) -> None:
        self._lost(f"was stopped, since {problem}")

    def _lost(self, cause: str) -> None:
        self.stop()
        self._set_errors({FAILED_ALERT: f"the process that sends alerts {cause}"})
        self._timer = self._reactor.after(RESTART_SECONDS, self.start)

    def _set_errors(self, errors: dict[str, str]) -> None:
        before = self.conditions
        self.conditions = {}
        for kind, error in errors.items():
            since = before[kind].since if kind in before else time.time()
            text = f"{error}; after fixing the cause, use `otp test-alert`"
            self.conditions[kind] = Condition(kind, text, since=since)
            if kind not in before:
                self._report_problem(error)


_decode = msgspec.msgpack.Decoder(AlertRound).decode


def _refusal(text: str) -> AlertRound:
    return AlertRound({FAILED_ALERT: text}, is_test=True)
