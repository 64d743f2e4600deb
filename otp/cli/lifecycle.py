"""`otp start`, `otp stop`, `otp restart`.

They have the semantics of OTP: a stopped child stays stopped, the strategy is not applied, and
`max_restarts` does not count them. A restart is an update, which the node carries out.

PATH: see `otp.cli.selection`.
"""

from __future__ import annotations

import argparse
import os
import select
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, cast

from msgspec.structs import replace

from otp.cli.command import (
    ANSWER_SECONDS_MAX,
    Command,
    UsageError,
    complain,
    duration,
    node_arguments,
    print_answer,
    run_dir,
    timeout_argument,
    wait_arguments,
    wait_until_stable,
)
from otp.cli.older_nodes import stop_and_start
from otp.cli.selection import PATH_HELP, Selection, children_of, find, find_all, root_of
from otp.cli.updates import OLDER_NODE, OnNews, carry_out, new_update
from otp.client.control_connection import ControlConnection
from otp.core.errors import Disconnected, NoProcess, OtpError, SupervisorError, Undecodable
from otp.core.requests import (
    ChildInfo,
    ChildNews,
    GetDeclared,
    KeepStopped,
    NodeInfo,
    ProcessInfo,
    RestartChild,
    StopChild,
    StopNode,
    TerminateChild,
)
from otp.core.states import should_run, state_name
from otp.core.system.linux import open_pidfd
from otp.core.tree import is_forgotten
from otp.spec.diff import spec_at


class Lifecycle:
    """Starts, stops and restarts children of one node, within `seconds` in total."""

    def __init__(
        self, control: ControlConnection, seconds: float, on_change: OnNews = lambda news: None
    ) -> None:
        self._control, self._on_change = control, on_change
        self._seconds = seconds
        self._deadline = time.monotonic() + seconds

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
        _check_restartable(target)
        try:
            self._control.ask(KeepStopped(target.address), timeout=ANSWER_SECONDS_MAX)
        except Undecodable:
            raise OtpError(f"--keep is not possible: {OLDER_NODE}") from None
        self.stop(target)

    def stop(self, target: Selection) -> None:
        """Shuts down a child, with all below it. It stays stopped. Raises OtpError."""
        supervisor, row = _supervisor_of(target), target.row
        name = row.process if row.dynamic and row.process else target.id
        try:
            try:
                self._ask(StopChild(name), supervisor, row.path)
            except Undecodable:  # an older node
                self._ask(TerminateChild(name), supervisor, row.path)
        except SupervisorError as error:
            if error.reason != "not_found":  # its supervisor has forgotten it since its exit
                raise _refused(error, target) from error
        self._on_change(ChildNews(row.path, "stopped"))

    def start(self, target: Selection) -> None:
        """Starts a stopped child and waits until it is ready. Raises OtpError."""
        try:
            info = self._ask(RestartChild(target.id), _supervisor_of(target), target.row.path)
        except SupervisorError as error:
            raise _refused(error, target) from error
        # A job (`ready: exit`) has already finished when the answer arrives.
        is_over = info.state == "undefined"
        self._on_change(ChildNews(target.row.path, "finished" if is_over else "started", info.pid))

    def missing_for(self, target: Selection) -> list[str]:
        """The paths of the siblings that a child depends on, and that are not there."""
        tree = self._control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
        try:
            needed = spec_at(tree, tuple(target.address.split("/"))).depends_on
        except KeyError:  # a replica, or a program has added it
            return []
        paths = {f"{target.row.path.rpartition('/')[0]}/{id}" for id in needed}
        rows = (row for row in self.rows() if row.path in paths)
        return [row.path for row in rows if state_name(row) not in ("running", "finished")]

    def change(self, name: str, target: Selection) -> None:
        """Carries out "restart", "stop" or "start". Raises OtpError."""
        changes: dict[str, Callable[[Selection], None]]
        changes = {"restart": self.restart, "stop": self.stop, "start": self.start}
        changes[name](target)

    def restart(self, *targets: Selection) -> None:
        """Restarts children, each with all below it. Raises OtpError.

        For the root: its children, but none that is kept stopped or is only started by hand.
        """
        rows = self.rows()
        groups = [
            [
                child
                for child in children_of(rows, target)
                if not child.row.kept
                and (child.row.autostart or should_run(child.row))
                and not _is_by_hand(rows, child)
            ]
            if target.row.path == root_of(rows).path
            else [target]
            for target in targets
            if _is_taken(rows, target)
        ]
        below = tuple(f"{child.row.path}/" for group in groups for child in group)
        stopped = {
            row.path
            for row in rows
            if row.path.startswith(below) and row.autostart and state_name(row) == "stopped"
        }
        told = self._update(groups, rolling=False, pause=None)
        for row in self.rows() if stopped else ():  # a supervisor starts all its children
            if row.path in stopped - told and row.pid:
                self._on_change(ChildNews(row.path, "started", row.pid))

    def rolling_restart(self, targets: Sequence[Selection], pause: float | None) -> None:
        """Restarts children one after the other. A supervisor stands for its children.

        The first child that fails its trial raises OtpError; the rest is not touched. The next
        rolling restart starts it, but not what a person has stopped. A child with a `reload_signal`
        gets this signal instead. Without `pause`, that of each child counts.
        """
        rows = self.rows()
        chosen: list[Selection] = []
        for target in targets:
            if target.row.type == "supervisor" and target.row.state == "running":
                chosen += (child for child in children_of(rows, target) if _runs(rows, child))
            elif _is_taken(rows, target):
                chosen.append(target)
        self._update([[child] for child in chosen], rolling=True, pause=pause)

    def _update(
        self, groups: list[list[Selection]], *, rolling: bool, pause: float | None
    ) -> set[str]:
        """Has the node restart these groups: see `Update`. Returns the paths with news."""
        if not (groups := [group for group in groups if group]):
            return set()
        for group in groups:
            for child in group:
                _check_restartable(child)
        told: set[str] = set()

        def on_news(news: ChildNews) -> None:
            told.add(news.path)
            self._on_change(news)

        addresses = tuple(tuple(child.address for child in group) for group in groups)
        request = new_update(restart=addresses, rolling=rolling, pause=pause)
        try:
            if problem := carry_out(self._control, request, self._seconds, on_news).problem:
                raise OtpError(problem)
        except Undecodable:
            stop_and_start(
                self._control,
                groups,
                rolling=rolling,
                pause=pause or 0.0,
                seconds=self._seconds,
                on_news=on_news,
            )
        return told

    def _ask(self, request: object, to: str, path: str) -> ChildInfo:
        try:
            reply = self._control.ask(request, to=to, timeout=max(self._seconds_left(), 0.001))
            return cast(ChildInfo, reply)
        except NoProcess as error:
            raise OtpError(f"the supervisor of {path} is not running; start it first") from error
        except (Disconnected, SupervisorError, Undecodable):
            raise
        except OtpError as error:
            text = f"{path}: not finished after {self._seconds:g} s; the node continues"
            raise OtpError(f"{text}; see `otp ps`") from error

    def _seconds_left(self) -> float:
        return self._deadline - time.monotonic()


def _is_taken(rows: Sequence[ProcessInfo], target: Selection) -> bool:
    """Whether `otp restart` takes a target: each name, but of a pattern only what should run."""
    return not target.by_pattern or _runs(rows, target)


def _with_stopped(
    rows: Sequence[ProcessInfo], targets: list[Selection], *, rolling: bool
) -> list[Selection]:
    """If a restart would take no target, those that `otp stop` has stopped count as named.

    That is a script which stops its workers, migrates, and restarts them with the same pattern.
    """
    if any(_is_taken(rows, target) for target in targets):
        return targets

    def starts(row: ProcessInfo) -> bool:
        if rolling and row.type == "supervisor":  # it stands for its running children
            return False
        return row.paused and row.autostart and _is_stopped_for_now(row)

    return [replace(target, by_pattern=not starts(target.row)) for target in targets]


def _is_stopped_for_now(row: ProcessInfo) -> bool:
    return state_name(row) == "stopped" and not row.kept


def _runs(rows: Sequence[ProcessInfo], target: Selection) -> bool:
    return should_run(target.row) and not _is_by_hand(rows, target)


def _is_by_hand(rows: Sequence[ProcessInfo], target: Selection) -> bool:
    """Whether a supervisor has only jobs that people start, such as the replicas of one."""
    if target.row.type != "supervisor":
        return False
    below = [row for row in rows if row.path.startswith(f"{target.row.path}/")]
    return bool(below) and not any(row.autostart or should_run(row) for row in below)


def _supervisor_of(target: Selection) -> str:
    """The address of the supervisor. Raises OtpError if there is none."""
    if target.supervisor is not None:
        return target.supervisor
    path = target.row.path
    if target.row.type == "supervisor" and target.address == "/":
        raise OtpError(f"{path} is the root supervisor; `otp stop` without PATH stops the node")
    raise OtpError(f"{path} belongs to the node itself; `otp stop` without PATH stops the node")


def _check_restartable(target: Selection) -> None:
    _supervisor_of(target)
    path = target.row.path
    if target.row.dynamic:
        raise OtpError(
            f"{path} was started from a template and can only be restarted by its supervisor; "
            "use `otp kill`"
        )
    if is_forgotten(target.row.restart, target.row.autostart):
        raise OtpError(f"{path} is temporary: its supervisor removes it once it has stopped")


def _refused(error: SupervisorError, target: Selection) -> OtpError:
    """An error message with paths, from the supervisor's refusal."""
    path = target.row.path
    texts = {
        "start_failed": f"{path} did not start: {error.detail}; see `otp logs {path}`",
        "running": f"{path} is already running; `otp restart` restarts it",
        "restarting": f"{path} is waiting for its next restart; `otp restart` starts it now",
        "not_found": f"{path} no longer exists",
        "simple_one_for_one": (
            f"{path} was started from a template; it can only be started through the Python API"
        ),
    }
    return OtpError(texts.get(error.reason) or str(error))


# ---------------------------------------------------------------- the commands


def _stop(arguments: argparse.Namespace) -> None:
    if arguments.keep and not arguments.paths:
        raise UsageError("--keep requires a PATH: specify the child that should stay stopped")
    with _lifecycle(arguments) as lifecycle:
        for target in lifecycle.find_all(arguments.paths):
            (lifecycle.keep_stopped if arguments.keep else lifecycle.stop)(target)
        if not arguments.paths:
            pid = lifecycle.stop_node()
            answer = {"path": "", "state": "stopped", "pid": pid}
            print_answer(arguments, answer, f"stopped, pid {pid}")


def _start(arguments: argparse.Namespace) -> None:
    with _lifecycle(arguments) as lifecycle:
        targets = lifecycle.find_all(arguments.paths)
        for target in targets:
            if missing := lifecycle.missing_for(target):
                text = (
                    f"{target.row.path} depends on children that are "
                    f"not running: {', '.join(missing)}"
                )
                complain(0, f"otp start: {text}")
            lifecycle.start(target)
    _wait(arguments, targets)


def _restart(arguments: argparse.Namespace) -> None:
    if arguments.pause and not arguments.rolling:
        raise UsageError("--pause only works with --rolling")
    with _lifecycle(arguments) as lifecycle:
        rows = lifecycle.rows()
        targets = _with_stopped(rows, find_all(rows, arguments.paths), rolling=arguments.rolling)
        left_out = [target.row for target in targets if not _is_taken(rows, target)]
        if len(left_out) == len(targets):
            complain(0, "otp restart: no matching child is running; `otp start` starts a child")
        else:
            for row in filter(_is_stopped_for_now, left_out):
                complain(0, f"otp restart: {row.path} stays stopped; `otp start` starts it")
        if arguments.rolling:
            lifecycle.rolling_restart(targets, arguments.pause if arguments.has_pause else None)
        else:
            lifecycle.restart(*targets)
    _wait(arguments, targets)


def _wait(arguments: argparse.Namespace, targets: Sequence[Selection]) -> None:
    for target in targets if arguments.wait else ():
        wait_until_stable(arguments.run_dir, target.row.path, arguments.timeout)


@contextmanager
def _lifecycle(arguments: argparse.Namespace) -> Iterator[Lifecycle]:
    if "" in arguments.paths:
        raise UsageError("PATH is empty; `otp ps` lists all paths")
    arguments.run_dir = run_dir(arguments)
    with closing(ControlConnection.of(arguments.run_dir)) as control:

        def show(news: ChildNews) -> None:
            path, state, pid = news.path, news.state, news.pid
            if news.why:
                complain(0, f"otp {arguments.command}: {path}: {news.why}")
            line = f"{path}: {state}{f', pid {pid}' if pid else ''}"
            print_answer(arguments, {"path": path, "state": state, "pid": pid}, line)

        yield Lifecycle(control, arguments.timeout, show)


def _stop_arguments(parser: argparse.ArgumentParser) -> None:
    text = f"{PATH_HELP} (default: the whole node)"
    parser.add_argument("paths", metavar="PATH", nargs="*", help=text)
    keep = "keep the child stopped until `otp start`, even if its supervisor or the node restarts"
    parser.add_argument("--keep", action="store_true", help=keep)


def _start_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("paths", metavar="PATH", nargs="+", help=PATH_HELP)


def _restart_arguments(parser: argparse.ArgumentParser) -> None:
    rolling = "restart a supervisor's children one at a time, and stop at the first failure"
    parser.add_argument("--rolling", action="store_true", help=rolling)
    pause = (
        "with --rolling, how long to wait between children, such as 11s (default: their `pause`)"
    )
    parser.add_argument(
        "--pause", metavar="TIME", type=duration, default=0.0, action=_Pause, help=pause
    )
    parser.set_defaults(has_pause=False)


class _Pause(argparse.Action):
    """Records that --pause was given, since `--pause 0` overrides the tree, too."""

    def __call__(self, parser: Any, arguments: Any, value: Any, option: Any = None) -> None:
        arguments.pause, arguments.has_pause = value, True


_JSON = "print one JSON object for each child that was started or stopped: path, state, pid"
STOP = Command(
    arguments=(_stop_arguments, timeout_argument, node_arguments),
    run=_stop,
    json=_JSON,
    examples="""\
examples:
  otp stop                        the whole node; returns when it has exited
  otp stop --name shop            the node `shop`, if more than one is running
  otp stop pool/w1                one child; `otp start pool/w1` starts it again
  otp stop pool                   a supervisor and its children, in reverse start order
  otp stop 'pool/w*'              all children of `pool` whose names begin with w
  otp stop --keep importer        stays stopped until `otp start importer`

Without --keep, the child starts again whenever its supervisor restarts, as in Erlang/OTP.

Children that do not exit within their `shutdown` time are killed. If the command reaches its
--timeout, it exits with code 1 and the node continues the shutdown.""",
)
START = Command(
    arguments=(_start_arguments, wait_arguments, node_arguments),
    run=_start,
    json=_JSON,
    examples="""\
examples:
  otp start pool/w1
  otp start pool --wait           also wait until its children run without restarts
  otp start migrate               a job with `ready: exit`; returns when it has finished

The command returns when the child is ready. If the start fails, the child stays stopped and the
exit code is 1.""",
)
RESTART = Command(
    arguments=(_start_arguments, wait_arguments, node_arguments, _restart_arguments),
    run=_restart,
    json=_JSON,
    examples="""\
examples:
  otp restart counter
  otp restart counter pool/w1     two children, in this order
  otp restart pool                a supervisor and all its children
  otp restart pool --rolling      its children one at a time, waiting for each to be ready
  otp restart web --rolling --pause 11s
                                  behind nginx, which avoids a failed server for 10 s
  otp restart root                all children of the root

Other children are not affected, and the restart does not count towards `max_restarts`. Python code
that the node has preloaded is not reloaded. A pattern only matches children that are running or
should be. If that leaves the command nothing to restart, it starts the matching children that were
stopped without --keep and have `autostart`. With --rolling, the stopped children of a supervisor
stay stopped.

With --rolling or `socket`, each new program is on trial for its `stable_for` time (default: 1s). If
it exits during that time, it is rolled back to its previous version and the remaining children are
left alone. In other cases, add --wait to catch a program that starts and then exits. With
--rolling, a child that has a `reload_signal` is sent that signal instead of being restarted, unless
its environment variables or its folder have changed. If its folder is a link that has been
switched, and one of its arguments names that link, it is still sent the signal.

If --timeout expires, the node continues the restart; use `otp wait` to follow it. Ctrl-C cancels
the restart after the current process.

exit codes: 0 success; 1 the restart failed, was cancelled or timed out""",
)
