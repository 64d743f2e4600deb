"""The main loop of the alert process. Only a node starts it: `python -m otp.alerts.process`.

Its stdin is a socket to the node, with the messages of `otp.core.protocol.alert_tasks`. If that
closes, the node was killed: a node that exits in good order kills this process first.
"""

from __future__ import annotations

import select
import signal
import socket
import time
from contextlib import closing, suppress

import msgspec

from otp.alerts import channels
from otp.alerts.policy import DOWN, NO_ANSWER, Policy
from otp.client.control import view
from otp.client.control.status import Status, status
from otp.client.nodes.control_connection import ControlConnection
from otp.core.node_files import run_marker
from otp.core.phrases import GAVE_UP
from otp.core.protocol.alert_tasks import (
    FAILED_ALERT,
    FAILED_PING,
    MESSAGE_BYTES_MAX,
    AlertTask,
    command_seconds,
    missing_command,
)
from otp.core.protocol.frames import NodeConfig
from otp.core.protocol.paths import is_in_any
from otp.core.requests import AlertResult, AlertRound
from otp.core.status.states import recycle_advice
from otp.core.system.descriptors import is_readable, wait_for
from otp.core.system.linux import become_subreaper, set_process_name
from otp.core.text import one_line
from otp.core.tree import AlertConfig
from otp.supervisor.state_file import StateFile

LINE_CHARS_MAX = 900
"""Mail servers may refuse longer lines."""


def problems_of(found: Status) -> dict[str, str]:
    """Returns what makes `otp status --strict` fail: a line for each path and kind."""
    problems = {}
    failed_servers = [one.path for one in found.warnings if one.kind == "failed_wake"]
    for row in found.down:
        if is_in_any(row.path, failed_servers):  # each new attempt belongs to the same outage
            continue
        why = f" ({one_line(row.last_exit)})" if row.last_exit else ""
        why += _give_up_above(row.path, found.notes) or recycle_advice(row)
        problems[row.path + DOWN] = f"{row.path}: {view.state_text(row, found.at)}{why}"
    for shard in () if found.has_all_shards else found.durable:
        problems[f"{shard['path']}: shards"] = f"{shard['path']}: {shard['problem']}"
    for one in found.warnings:
        if one.kind == "crash_loop" and is_in_any(one.path, failed_servers):
            continue
        if one.kind not in (FAILED_PING, FAILED_ALERT):  # `Policy` has newer knowledge of these
            # A child in a crash loop is down in one check, and running in the next.
            # A wake that hangs is down before it fails.
            is_outage = one.kind in ("crash_loop", "failed_wake")
            key = one.path + DOWN if is_outage else f"{one.path}: {one.kind}"
            problems[key] = f"{one.path}: {one.text}"
    if not (problems or found.ok):
        problems["the node: not ok"] = "something is wrong; see `otp status --strict`"
    return problems


def _give_up_above(path: str, notes: list[str]) -> str:
    """Returns the note of the nearest supervisor that has given up, to end a line; or ""."""
    while path:
        for note in notes:
            if note.startswith(f"{path}: {GAVE_UP}"):
                return f"; {note}"
        path = path.rpartition("/")[0]
    return ""


def check(run_dir: str) -> dict[str, str]:
    """Returns the problems of a node. A check that fails, for whatever reason, is one."""
    try:
        with closing(ControlConnection.of(run_dir)) as control:
            return problems_of(status(control, strict=True))
    except Exception as error:
        return {NO_ANSWER: f"the node cannot be checked: {str(error) or type(error).__name__}"}


class Alerts:
    """Carries out the decisions of the `Policy`."""

    def __init__(self, node: NodeConfig, options: AlertConfig) -> None:
        self._node = node
        self._options = options
        self._told = StateFile.of("alerts", node, None)
        told = self._told.read(list[str])
        self._policy = Policy(options.grace, told, has_command=bool(options.command))
        self._command = channels.Command(options.command, command_seconds(options))

    def act(self, found: dict[str, str], now: float, *, is_test: bool) -> AlertRound:
        """Acts on the result of a check."""
        policy, options = self._policy, self._options
        self._command.end_leftovers()
        policy.checked(found, now)
        if is_test:
            policy.test()
        self._deliver()
        if policy.pending is None:  # otherwise the command has just failed
            policy.command_error = missing_command(options)
        command: AlertResult = "failed" if policy.command_error else "sent"
        ping = self._ping() if options.ping or options.ping_file else "none"
        errors = {FAILED_PING: policy.ping_error, FAILED_ALERT: policy.command_error}
        return AlertRound(
            errors={kind: text for kind, text in errors.items() if text},
            is_test=is_test,
            command=command if options.command else "none",
            ping=ping,
        )

    def _ping(self) -> AlertResult:
        if not self._policy.may_ping:
            return "skipped"
        seconds = min(command_seconds(self._options), channels.PING_SECONDS_MAX)
        error = channels.ping(self._options, seconds)
        self._policy.pinged(error and f"the ping of `alerts` has failed ({error})")
        return "failed" if error else "sent"

    def node_failed(self, reason: str) -> AlertRound:
        """Sends the last alert."""
        self._policy.exited(f"the node has exited: {reason}")
        self._deliver()
        error = self._policy.command_error
        return AlertRound({FAILED_ALERT: error} if error else {})

    def finish(self) -> None:
        """Leaves no process behind."""
        self._command.end_leftovers(wait=True)

    def _deliver(self) -> None:
        node, policy = self._node, self._policy
        while (alert := policy.pending) is not None:
            where = f"{node.root.id} on {socket.gethostname()}, node {node.name}"
            subject = one_line(f"{where}: {alert.headline}", None)
            # No line begins with a child's text: `mail` would run a line such as "~!rm x".
            text = "".join(
                f"{one_line(line, LINE_CHARS_MAX)}\n" for line in (subject, *alert.lines)
            )
            variables = {"OTP_NODE": node.name, "OTP_ALERT": alert.event, "OTP_SUBJECT": subject}
            error = self._command.run(text, variables)
            policy.delivered(error and f"the command of `alerts` has failed ({error})")
            if error:
                return
            with suppress(OSError):  # then a later node repeats the alert
                self._told.write([*policy.current])


def _receive(node: socket.socket) -> bytes:
    try:
        return node.recv(MESSAGE_BYTES_MAX)
    except OSError:  # the node has left messages unread
        return b""


def _watch(node: socket.socket, alerts: Alerts, run_dir: str, every: float) -> None:
    """Checks the node until it is gone. Each further message from it asks for a test."""
    due = time.monotonic()
    while True:
        is_test = is_readable(node.fileno(), due - time.monotonic())
        if is_test and not _receive(node):
            return
        now = time.monotonic()
        due = now + every
        found = check(run_dir)
        if wait_for(node.fileno(), select.POLLHUP):
            return
        _send(node, alerts.act(found, now, is_test=is_test))


def _send(node: socket.socket, result: AlertRound) -> None:
    with suppress(OSError):  # a frozen node reads nothing, and must not stop its own alert
        node.send(msgspec.msgpack.encode(result), socket.MSG_DONTWAIT)


def _exit_reason(run_dir: str) -> str:
    """A node that crashes records the exception before its socket to this process closes."""
    found = run_marker.read(run_dir)
    if found is not None and found.exit_reason:
        return found.exit_reason
    return "it was killed, or has crashed"


def main() -> None:
    """Watches the node, or only reports the failure that it is exiting with."""
    set_process_name("alerts")
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # the time limit of a ping is a signal
    become_subreaper()
    with socket.socket(fileno=0) as node:
        task = msgspec.msgpack.decode(_receive(node), type=AlertTask)
        assert task.node.alerts is not None
        alerts = Alerts(task.node, task.node.alerts)
        if not task.failure:
            _watch(node, alerts, task.node.run_dir, task.node.alerts.every)
        _send(node, alerts.node_failed(task.failure or _exit_reason(task.node.run_dir)))
        alerts.finish()


if __name__ == "__main__":
    main()
