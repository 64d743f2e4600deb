"""`otp start`, `otp stop`, `otp restart`.

Each is a request to the supervisor of the child, with the semantics of OTP: a stopped child stays
stopped, the strategy is not applied, and `max_restarts` does not count it.

PATH: see `otp.cli.selection`.
"""

from __future__ import annotations

import argparse
import os
import select
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import cast

from otp.cli.command import (
    ANSWER_SECONDS_MAX,
    STABLE_SECONDS,
    Command,
    UsageError,
    duration,
    node_arguments,
    print_answer,
    run_dir,
    timeout_argument,
    wait_arguments,
    wait_until_stable,
)
from otp.cli.selection import PATH_HELP, Selection, children_of, find, find_all, root_of
from otp.client.control_connection import ControlConnection
from otp.core.errors import Disconnected, NoProcess, OtpError, SupervisorError
from otp.core.requests import (
    ChildInfo,
    KeepStopped,
    KillProcess,
    NodeInfo,
    ProcessInfo,
    RestartChild,
    StopNode,
    TerminateChild,
)
from otp.core.states import state_name
from otp.core.system.linux import open_pidfd
from otp.core.tree import is_forgotten

OnChange = Callable[[str, str, int | None], None]
"""Called with the path of a child, what has happened to it, and its OS pid, if it has one."""


class Lifecycle:
    """Starts, stops and restarts children of one node, within `seconds` in total."""

    def __init__(
        self, control: ControlConnection, seconds: float, on_change: OnChange = lambda *_: None
    ) -> None:
        self._control, self._on_change = control, on_change
        self._seconds = seconds
        self._deadline = time.monotonic() + seconds
        self._finished: set[str] = set()  # jobs with `ready: exit`

    def rows(self) -> list[ProcessInfo]:
        """The processes of the node. Raises OtpError if the node does not reply."""
        rows: list[ProcessInfo] = self._control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
        return rows

    def find(self, path: str) -> Selection:
        """The target of PATH. Raises OtpError."""
        return find(self.rows(), path)

    def find_all(self, paths: Sequence[str]) -> list[Selection]:
        """The targets of all these. Raises OtpError."""
        return find_all(self.rows(), paths)

    def stop_node(self) -> int:
        """Shuts down the node and returns its pid after it has exited."""
        pid = self.rows()[0].pid
        try:
            pidfd = open_pidfd(pid)  # readable once the process has exited
        except ProcessLookupError:
            return pid
        try:
            self._ask(StopNode(), "node", "the node")
        except Disconnected:
            pass  # the node exited before it could reply
        finally:
            poll = select.poll()
            poll.register(pidfd, select.POLLIN)
            poll.poll(max(0.0, self._seconds_left()) * 1000)
            os.close(pidfd)
        return pid

    def keep_stopped(self, target: Selection) -> None:
        """Stops a child until somebody starts it, whatever starts again. Raises OtpError."""
        _supervisor_of(target)
        _check_restartable(target)
        self._control.ask(KeepStopped(target.address), timeout=ANSWER_SECONDS_MAX)
        self.stop(target)

    def stop(self, target: Selection, *, for_restart: bool = False) -> None:
        """Shuts down a child, with all below it. It stays stopped. Raises OtpError."""
        supervisor = _supervisor_of(target)
        try:
            self._ask(TerminateChild(target.id, for_restart), supervisor, target.row.path)
        except SupervisorError as error:
            if error.reason != "simple_one_for_one" or not target.row.process:
                raise _refused(error, target) from error
            self._ask(TerminateChild(target.row.process), supervisor, target.row.path)
        self._on_change(target.row.path, "stopped", None)

    def start(self, target: Selection) -> None:
        """Starts a stopped child and waits until it is ready. Raises OtpError."""
        try:
            info = self._ask(RestartChild(target.id), _supervisor_of(target), target.row.path)
        except SupervisorError as error:
            raise _refused(error, target) from error
        # A job (`ready: exit`) has already finished when the answer arrives.
        state = "finished" if info.state == "undefined" else "started"
        if state == "finished":
            self._finished.add(target.row.path)
        self._on_change(target.row.path, state, info.pid)

    def change(self, name: str, target: Selection) -> None:
        """Carries out "restart", "stop" or "start". Raises OtpError."""
        {"restart": self.restart, "stop": self.stop, "start": self.start}[name](target)

    def restart(self, target: Selection) -> None:
        """Stops and starts a child, with all below it.

        For the root: all its children, but not those with `autostart: false` that are stopped.
        """
        rows = self.rows()
        children = [target]
        if target.row.path == root_of(rows).path:
            children = [
                child
                for child in children_of(rows, target)
                if child.row.autostart or child.row.state != "undefined"
            ]
        for child in children:
            _check_restartable(child)
        below = tuple(f"{child.row.path}/" for child in children)
        stopped = {
            row.path
            for row in rows
            if row.path.startswith(below) and row.autostart and state_name(row) == "stopped"
        }
        for child in reversed(children):
            self.stop(child, for_restart=True)
        for child in children:
            self.start(child)
        for row in self.rows() if stopped else ():  # a supervisor starts all its children
            if row.path in stopped and row.pid:
                self._on_change(row.path, "started", row.pid)

    def rolling_restart(self, targets: Sequence[Selection], pause: float) -> None:
        """Restarts children one after the other, with pauses. A supervisor stands for its children.

        The first child that does not start again, or exits soon after, raises OtpError; the rest is
        not touched. The next rolling restart starts it, but not what a person has stopped. A child
        with a `reload_signal` gets this signal instead.
        """
        rows = self.rows()
        chosen: list[Selection] = []
        for target in targets:
            if target.row.type != "supervisor":
                chosen.append(target)
                continue
            for child in children_of(rows, target):
                if child.row.state != "undefined" or state_name(child.row) == "failed":
                    chosen.append(child)
        for child in chosen:
            _check_restartable(child)
        for number, child in enumerate(chosen):
            if number:
                time.sleep(pause)
                self._deadline += pause
            if child.row.reload_signal and child.row.pid:
                self._control.ask(KillProcess(child.row.process, child.row.reload_signal))
                self._on_change(child.row.path, "reloading", child.row.pid)
            elif state_name(child.row) == "failed":
                self.start(child)
            else:
                self.restart(child)
            if child.row.path not in self._finished:
                self._check_runs(child, is_last=number == len(chosen) - 1)

    def _check_runs(self, child: Selection, *, is_last: bool) -> None:
        """Raises OtpError if a program has exited soon after its start, as a broken one does."""
        below = f"{child.row.path}/"
        if not any(r.type == "program" and f"{r.path}/".startswith(below) for r in self.rows()):
            return  # a worker has run its `__init__`
        time.sleep(STABLE_SECONDS)
        self._deadline += STABLE_SECONDS
        now = time.time()
        for row in self.rows():
            if row.type != "program" or not f"{row.path}/".startswith(below):
                continue
            name = state_name(row)
            is_new = name == "running" and not row.next_start and now - row.started < STABLE_SECONDS
            has_ended = name == "finished" and row.path == child.row.path
            if is_new or has_ended or name in ("restarting", "failed"):
                rest = "" if is_last else "; the others were not restarted"
                text = f"{row.path} exited again: {row.last_exit}{rest}"
                raise OtpError(f"{text}; see `otp logs {row.path}`")

    def _ask(self, request: object, to: str, path: str) -> ChildInfo:
        try:
            reply = self._control.ask(request, to=to, timeout=max(self._seconds_left(), 0.001))
            return cast(ChildInfo, reply)
        except NoProcess as error:
            raise OtpError(f"the supervisor of {path} is not running; start it first") from error
        except (Disconnected, SupervisorError):
            raise
        except OtpError as error:
            text = f"{path}: not finished after {self._seconds:g} s; the node continues"
            raise OtpError(f"{text}, see `otp ps`") from error

    def _seconds_left(self) -> float:
        return self._deadline - time.monotonic()


def _supervisor_of(target: Selection) -> str:
    """The address of the supervisor. Raises OtpError if there is none."""
    if target.supervisor is not None:
        return target.supervisor
    path = target.row.path
    if target.row.type == "supervisor" and target.address == "/":
        raise OtpError(f"{path} is the root supervisor; `otp stop` without PATH stops the node")
    raise OtpError(f"{path} belongs to the node itself; `otp stop` without PATH stops the node")


def _check_restartable(target: Selection) -> None:
    path = target.row.path
    if target.row.dynamic:
        raise OtpError(
            f"{path} was started from a template and can only be restarted by its supervisor; "
            "use `otp kill`"
        )
    if is_forgotten(target.row.restart, target.row.autostart):
        raise OtpError(f"{path} is temporary: its supervisor forgets it once it has stopped")


def _refused(error: SupervisorError, target: Selection) -> OtpError:
    """An error message with paths, from the supervisor's refusal."""
    path = target.row.path
    texts = {
        "start_failed": f"{path} did not start: {error.detail}; see `otp logs {path}`",
        "running": f"{path} is already running; `otp restart` restarts it",
        "restarting": f"{path} waits for its next restart; `otp restart` starts it now",
        "not_found": f"{path} does not exist any more",
        "simple_one_for_one": f"{path} was started from a template; only a program can start it",
    }
    return OtpError(texts.get(error.reason) or str(error))


# ---------------------------------------------------------------- the commands


def _stop(arguments: argparse.Namespace) -> None:
    if arguments.keep and not arguments.paths:
        raise UsageError("--keep needs PATH: which child shall stay stopped?")
    with _lifecycle(arguments) as lifecycle:
        for target in lifecycle.find_all(arguments.paths):
            (lifecycle.keep_stopped if arguments.keep else lifecycle.stop)(target)
        if not arguments.paths:
            pid = lifecycle.stop_node()
            answer = {"path": "", "state": "stopped", "pid": pid}
            print_answer(arguments, answer, f"stopped, pid {pid}")


def _restart(arguments: argparse.Namespace) -> None:
    if arguments.pause and not arguments.rolling:
        raise UsageError("--pause is for --rolling")
    _change(arguments, Lifecycle.restart)


def _change(arguments: argparse.Namespace, change: Callable[[Lifecycle, Selection], None]) -> None:
    with _lifecycle(arguments) as lifecycle:
        targets = lifecycle.find_all(arguments.paths)
        if getattr(arguments, "rolling", False):
            lifecycle.rolling_restart(targets, arguments.pause)
        else:
            for target in targets:
                change(lifecycle, target)
    if arguments.wait:
        for target in targets:
            wait_until_stable(arguments.run_dir, target.row.path, arguments.timeout)


@contextmanager
def _lifecycle(arguments: argparse.Namespace) -> Iterator[Lifecycle]:
    if "" in arguments.paths:
        raise UsageError("PATH is empty; `otp ps` lists all paths")
    arguments.run_dir = run_dir(arguments)
    with closing(ControlConnection.of(arguments.run_dir)) as control:

        def show(path: str, state: str, pid: int | None) -> None:
            line = f"{path}: {state}{f', pid {pid}' if pid else ''}"
            print_answer(arguments, {"path": path, "state": state, "pid": pid}, line)

        yield Lifecycle(control, arguments.timeout, show)


def _stop_arguments(parser: argparse.ArgumentParser) -> None:
    text = f"{PATH_HELP} (default: the whole node)"
    parser.add_argument("paths", metavar="PATH", nargs="*", help=text)
    keep = "stay stopped until `otp start`, also if the supervisor or the node starts again"
    parser.add_argument("--keep", action="store_true", help=keep)


def _start_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("paths", metavar="PATH", nargs="+", help=PATH_HELP)


def _restart_arguments(parser: argparse.ArgumentParser) -> None:
    rolling = "restart the children of a supervisor one after the other; stop at the first failure"
    parser.add_argument("--rolling", action="store_true", help=rolling)
    pause = "with --rolling, wait so long between two children: 11s (default: no pause)"
    parser.add_argument("--pause", metavar="TIME", type=duration, default=0.0, help=pause)


_JSON = "print one object per child that has started or stopped: path, state, pid"
STOP = Command(
    arguments=(_stop_arguments, timeout_argument, node_arguments),
    run=_stop,
    json=_JSON,
    examples="""\
examples:
  otp stop                        the whole node; returns when it has exited
  otp stop --name shop            the node `shop`, if several are running
  otp stop pool/w1                one child; `otp start pool/w1` starts it again
  otp stop pool                   a supervisor and its children, in reverse start order
  otp stop 'pool/w*'              all children of `pool` whose names begin with w
  otp stop --keep importer        until `otp start importer`

Without --keep, a supervisor that starts again starts all its children, as in OTP.

Children that do not exit within their `shutdown` time are killed. If the command reaches its
--timeout, it exits with code 1 and the node continues the shutdown.""",
)
START = Command(
    arguments=(_start_arguments, wait_arguments, node_arguments),
    run=lambda arguments: _change(arguments, Lifecycle.start),
    json=_JSON,
    examples="""\
examples:
  otp start pool/w1
  otp start pool --wait           also wait until its children run without restarts
  otp start migrate               a job with `ready: exit`; returns when it has finished

Returns when the child is ready. Exit code 1: the start failed, and the child is stopped.""",
)
RESTART = Command(
    arguments=(_start_arguments, wait_arguments, node_arguments, _restart_arguments),
    run=_restart,
    json=_JSON,
    examples="""\
examples:
  otp restart counter
  otp restart counter pool/w1     several, in this order
  otp restart pool                a supervisor and all its children
  otp restart pool --rolling      its children, one after the other, each when the last is ready
  otp restart web --rolling --pause 11s
                                  behind nginx, which avoids a failed server for 10 s
  otp restart root                all children of the root

Other children are not affected, and `max_restarts` does not count this restart. Python code that
the node has preloaded is not reloaded.

With --rolling, stopped children stay stopped. Exit code 1: a program did not start, or exited
within a second, and those after it still run as before. Without --rolling, add --wait to find a
program that starts and then exits. A child with a `reload_signal` only gets this signal: whether
its new version runs is in `otp logs`.""",
)
