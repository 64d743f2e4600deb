"""Starts, stops and restarts the children of a node, and waits until they are stable."""

from __future__ import annotations

import math
import os
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from typing import cast

from msgspec.structs import replace

from otp.client.control import view
from otp.client.control.cluster import cluster_of, stop_note
from otp.client.control.job_runs import wait_for_jobs
from otp.client.control.last_output import with_output_of
from otp.client.control.limits import (
    ANSWER_SECONDS_MAX,
    NAMES_MAX,
    POLL_SECONDS_MAX,
    STABLE_SECONDS,
)
from otp.client.control.node_code import is_ours
from otp.client.control.running_code import notes_for_start
from otp.client.control.selection import Selection, children_of, find, find_all, root_of
from otp.client.control.start_check import confirm_start, trial_seconds
from otp.client.control.tree_file import tree_conditions
from otp.client.control.updates import OnEvent, carry_out, new_update, warnings_of
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import exit_text
from otp.core import phrases
from otp.core.errors import Disconnected, NoProcess, OtpError, SupervisorError, Undecodable
from otp.core.node_files import run_marker
from otp.core.protocol.paths import is_below, is_within
from otp.core.requests import (
    ChildInfo,
    ChildNews,
    Condition,
    GetConditions,
    GetDeclared,
    KeepStopped,
    NodeInfo,
    ProcessInfo,
    RestartChild,
    StartMatched,
    StopChild,
    StopNode,
    Subscribe,
    UpdateCode,
    UpdateInfo,
)
from otp.core.status.states import (
    is_off_on_purpose,
    reachable_part,
    should_run,
    state_name,
    supervisors_by_path,
)
from otp.core.system.descriptors import is_readable
from otp.core.system.linux import open_pidfd
from otp.core.text import shell_word
from otp.core.tree import is_forgotten
from otp.spec.diff import spec_at
from otp.supervisor.state_writer import SAVE_SECONDS_MAX

OnUnstable = Callable[[ProcessInfo], None]
"""Gets each process that a wait is still waiting for, again and again."""


def problem_with(paths: Sequence[str], *, rolling: bool = False, pause: float | None = None) -> str:
    """Returns what is wrong with these arguments on any node, or an empty text."""
    if pause is not None and not (isinstance(pause, int | float) and 0 <= pause < math.inf):
        return f"{pause!r} is not a pause: use a number of seconds, 0 or more"
    if pause and not rolling:
        return "--pause only works with --rolling"
    return "PATH is empty; `otp ps` lists all paths" if "" in paths else ""


class Lifecycle:
    """Starts, stops and restarts children of one node, within `seconds` in total.

    With `new_code`, restarted workers get the code on disk.
    """

    def __init__(
        self,
        control: ControlConnection,
        seconds: float,
        on_change: OnEvent = lambda event: None,
        on_cancel: Callable[[], None] = lambda: None,
        *,
        new_code: bool = False,
        skip_data_check: bool = False,
    ) -> None:
        self._new_code = new_code
        self._warnings: list[str] = []  # of the last update
        self.failed: UpdateInfo | None = None
        """The update that has raised an error. Its `notes` are all those in the message."""
        self.signalled: dict[str, float] = {}
        """The programs that have got their `reload_signal`, with a time just before it."""
        self._skip_data_check = skip_data_check
        self._control = control
        self._tell = on_change
        self.began = time.time()
        self._has_trials = False  # whether the node itself has tried each single program
        self._started: list[str] = []  # also the members of a group that have followed a restart
        self._launched: list[str] = []  # the same, with programs that have had a trial
        self._on_cancel = on_cancel
        self._seconds = seconds
        self._deadline = time.monotonic() + seconds

    def _on_change(self, event: ChildNews) -> None:
        if event.state == "started" and not (self._has_trials and event.pid):
            self._started.append(event.path)
        if event.state == "started":
            self._launched.append(event.path)
        self._tell(event)

    def confirm(self, *, allow_retries: bool = False) -> None:
        """Checks that all which has been started here stays up: see `confirm_start`.

        `allow_retries` is `--wait`, which also waits until each job has succeeded.
        """
        confirm_start(self._control, self._started, self.began, allow_retries=allow_retries)
        if allow_retries:
            for path in wait_for_jobs(self._control, self._launched, self.began, self._deadline):
                self._tell(ChildNews(path, "finished"))

    def edit_note(self) -> str:
        """Says if the node's file has an edit, since a start uses the tree that the node has."""
        mark = run_marker.read(self._control.run_dir)
        if mark is None or not mark.file or not is_ours(self._control):
            return ""
        declared = self._control.ask(GetDeclared(as_started=True), timeout=ANSWER_SECONDS_MAX)
        started = self.rows()[0].started
        found = tree_conditions(
            self._control, declared, mark.file, started=started, is_updating=False
        )
        kinds = {condition.kind for condition in found}

        name = os.path.basename(mark.file)
        if "invalid_tree" in kinds:
            return f"{name} no longer loads; see `otp check`, then apply it with `otp reload`"
        if "changed_tree" in kinds:
            return f"{name} has changed, but this command does not apply that; use `otp reload`"
        return ""

    def rows(self) -> list[ProcessInfo]:
        """The processes of the node. Raises OtpError if the node does not reply."""
        rows: list[ProcessInfo] = self._control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
        return rows

    def find(self, path: str) -> Selection:
        """The target of PATH. Raises OtpError."""
        return find(self.rows(), path)

    def find_all(self, paths: Sequence[str]) -> list[Selection]:
        """The targets of all these, for a start or a stop. Raises OtpError."""
        rows = self.rows()
        # The root cannot be started or stopped, so its name can only mean a child with that id.
        paths = [_namesake(rows, path) or path for path in paths]
        try:
            return find_all(rows, paths)
        except OtpError:
            # Only as a last resort, so that a pattern never asks to start what is gone.
            return find_all([*rows, *self._removed_supervisors(rows)], paths)

    def _removed_supervisors(self, rows: Sequence[ProcessInfo]) -> list[ProcessInfo]:
        """Rows for the temporary and dynamic ones that have a warning, which `stop` ends."""
        listed = supervisors_by_path(rows)
        paths = {reachable_part(one.path, listed) for one in self._conditions("gave_up_for_good")}
        row = ProcessInfo("", "supervisor", "undefined", pid=0, process="", restarts=0, started=0)
        return [replace(row, path=path, restart="temporary") for path in sorted(paths - {*listed})]

    def stop_node(self) -> int:
        """Shuts down the node and returns its pid after it has exited. Raises OtpError."""
        pid = self.rows()[0].pid
        # From another container, the node has another pid, or none.
        visible_pid = self._control.node_pid()
        try:
            pidfd = open_pidfd(visible_pid) if visible_pid else None  # readable after the exit
        except ProcessLookupError:
            return pid

        try:
            with suppress(Disconnected):  # the node exited before it could reply
                self._ask(StopNode(), "node", "the node")
            # After its reply, the node only closes its sockets and exits.
            last_sign = self._control.fileno() if pidfd is None else pidfd
            if not is_readable(last_sign, max(self._seconds_left(), ANSWER_SECONDS_MAX)):
                raise OtpError(f"the tree has stopped, but the node has not exited: kill pid {pid}")
        finally:
            if pidfd is not None:
                os.close(pidfd)
        return pid

    def stop_note(self, target: Selection) -> str:
        """Says what a stop would mean for the cluster, or returns "". Raises OtpError."""
        cluster = cluster_of(self._control)
        return "" if cluster is None else stop_note(cluster, target.address)

    def held_up(self) -> list[str]:
        """Names the way on for children that wait for a stopped sibling."""
        return [condition.text for condition in self._conditions("held_up")]

    def _conditions(self, kind: str) -> list[Condition]:
        try:
            found = self._control.ask(GetConditions(), timeout=ANSWER_SECONDS_MAX).found
        except OtpError:  # it has exited after the stop
            return []
        return [condition for condition in found if condition.kind == kind]

    def _standbys(self, targets: Sequence[Selection]) -> list[ChildNews]:
        """Returns an event for each target that is a singleton on standby now."""
        if cluster_of(self._control) is None:
            return []
        paths = {target.row.path for target in targets}
        return [
            ChildNews(row.path, "standby", why=view.holder_text(row))
            for row in self.rows()
            if row.path in paths and state_name(row) == "standby"
        ]

    def keep_stopped(self, target: Selection) -> None:
        """Stops a child until somebody starts it, whatever starts again. Raises OtpError."""
        _check_restartable(target)
        self._keep(target.address)
        self.stop(target)

    def keep_absent(self, path: str) -> bool:
        """Keeps a child stopped whose supervisor is down. False for any other full path."""
        above = (row for row in self.rows() if is_below(path, row.path))
        if all(state_name(row) in ("running", "standby") for row in above):
            return False
        try:
            self._keep(path.partition("/")[2])
        except NoProcess:
            return False
        self._on_change(ChildNews(path, "stopped"))
        return True

    def _keep(self, address: str) -> None:
        self._control.ask(KeepStopped(address), timeout=SAVE_SECONDS_MAX + ANSWER_SECONDS_MAX)

    def stop(self, target: Selection) -> None:
        """Shuts down a child, with all below it. It stays stopped. Raises OtpError."""
        supervisor, row = _supervisor_of(target), target.row
        name = row.process if row.dynamic and row.process else target.id
        try:
            self._ask(StopChild(name), supervisor, row.path)
        except SupervisorError as error:
            # Its supervisor may have forgotten it since its exit.
            was_dynamic = error.reason == "simple_one_for_one" and row.state == "undefined"
            if error.reason != "not_found" and not was_dynamic:
                raise _refused(error, target) from error
        self._on_change(ChildNews(row.path, "stopped"))

    def start(self, target: Selection) -> None:
        """Starts a stopped child and waits until it is ready. Raises OtpError."""
        request: RestartChild | StartMatched = RestartChild(target.id)
        # Only its name asks for a migration that is older than the data.
        skipped = self._conditions("skipped_migration") if target.by_pattern else []
        if any(condition.path == target.row.path for condition in skipped):
            request = StartMatched(target.id)

        try:
            info = self._ask(request, _supervisor_of(target), target.row.path)
        except SupervisorError as error:
            raise _refused(error, target) from error
        # A job (`ready: exit`) has already finished when the answer arrives.
        is_over = info.state == "undefined"
        if is_over and (standbys := self._standbys([target])):
            self._on_change(standbys[0])
            return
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
        present = ("running", "recycling", "finished")
        return [row.path for row in rows if state_name(row) not in present]

    def change(self, name: str, target: Selection) -> str:
        """Carries out "restart", "stop" or "start". Returns the result as text. Raises OtpError."""
        notes = self._code_notes(self.rows(), [target]) if name == "restart" else []
        changes: dict[str, Callable[[Selection], None]]
        changes = {"restart": self.restart, "stop": self.stop, "start": self.start}
        if name == "stop" and (note := self.stop_note(target)):
            notes.append(note)
        changes[name](target)
        self.confirm()
        if self._standbys([target]):
            return view.state_text(self.find(target.row.path).row, time.time())
        return "; ".join(("done", *notes))

    def restart_paths(
        self,
        paths: Sequence[str],
        *,
        rolling: bool = False,
        pause: float | None = None,
        on_note: Callable[[str], object] = lambda note: None,
    ) -> list[Selection]:
        """Restarts what these PATHs select, and returns the selection. Raises OtpError.

        `on_note` is told about matching children that stay stopped, and about old code.
        """
        if problem := problem_with(paths, rolling=rolling, pause=pause):
            raise OtpError(problem)
        rows = self.rows()
        for child in filter(None, (_namesake(rows, path) for path in paths)):
            on_note(
                f"this restarts the whole tree; `otp restart {shell_word(child)}` "
                "restarts only that child"
            )
        targets = _with_stopped(rows, find_all(rows, paths), rolling=rolling)
        left_out = [target.row for target in targets if not _is_taken(rows, target)]
        if len(left_out) == len(targets):
            note = "; ".join(filter(None, map(view.standby_problem, left_out)))
            on_note(note or "no matching child is running; `otp start` starts a child")
        else:
            for row in filter(_is_stopped_for_now, left_out):
                on_note(f"{row.path} stays stopped; `otp start` starts it")
        notes = self._code_notes(rows, [one for one in targets if _is_taken(rows, one)])
        try:
            if rolling:
                self.rolling_restart(targets, pause)
            else:
                self.restart(*targets)
        except OtpError as error:
            if notes and phrases.DID_NOT_START in str(error):  # the fix may be on disk already
                if self.failed is not None:
                    self.failed = replace(self.failed, notes=(*self.failed.notes, *notes))
                raise OtpError("; ".join((str(error), *notes))) from error
            raise
        for note in (*notes, *self._warnings):
            on_note(note)
        return targets

    def _code_notes(self, rows: Sequence[ProcessInfo], targets: Sequence[Selection]) -> list[str]:
        """Returns a note if a restart of these children may not load the code on disk."""
        paths = [one.row.path for one in targets if one.row.type in ("worker", "supervisor")]
        if self._new_code or not paths:
            return []
        tree = self._control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
        return notes_for_start(self._control, tree, rows, paths)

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
                children = children_of(rows, target)
                running = (child for child in children if _runs(rows, child))
                chosen += (replace(child, by_pattern=True) for child in running)
                if self._new_code and not children and target.supervisor is not None:
                    chosen.append(target)  # for the keys or replicas that start later
            elif _is_taken(rows, target):
                chosen.append(target)
        self._update([[child] for child in chosen], rolling=True, pause=pause)

    def _update(
        self, groups: list[list[Selection]], *, rolling: bool, pause: float | None
    ) -> set[str]:
        """Has the node restart these groups: see `Update`. Returns the paths with events."""
        if not (groups := [group for group in groups if group]):
            return set()
        for group in groups:
            for child in group:
                if child.row.key is None:
                    _check_restartable(child)
        self._has_trials = rolling
        reported: set[str] = set()
        children = [child for group in groups for child in group]
        standbys = {child.row.path for child in children if state_name(child.row) == "standby"}

        def on_event(event: ChildNews) -> None:
            reported.add(event.path)
            if event.state == "reloading":
                self.signalled[event.path] = begun
            if event.path not in standbys or event.state == "started":
                self._on_change(event)

        def on_progress(info: UpdateInfo) -> None:
            # The trial begins with the signal, which may come long after the start of the update.
            if info.phase == "on trial" and info.child in self.signalled:
                self.signalled[info.child] = info.since

        addresses = tuple(tuple(child.address for child in group) for group in groups)
        matched = tuple(child.address for child in children if child.by_pattern)
        update = new_update(restart=addresses, rolling=rolling, pause=pause, matched=matched)
        request = UpdateCode(update, self._skip_data_check) if self._new_code else update
        begun = time.time()
        end = carry_out(
            self._control, request, self._seconds, on_event, self._on_cancel, on_progress
        )
        self._warnings = [*end.kills, *warnings_of(end)]
        if end.problem:
            self.failed = replace(end, notes=tuple(self._warnings))
            problem = "; ".join((end.problem, *self._warnings))
            raise OtpError(with_output_of(end, problem, self._control, begun))
        for event in self._standbys(children):
            self._on_change(event)
        return reported

    def _ask(self, request: object, to: str, path: str) -> ChildInfo:
        try:
            reply = self._control.ask(request, to=to, timeout=max(self._seconds_left(), 0.001))
            return cast(ChildInfo, reply)
        except NoProcess as error:
            raise OtpError(f"the supervisor of {path} is not running; start it first") from error
        except Disconnected, SupervisorError, Undecodable:
            raise
        except OtpError as error:
            text = f"{path}: not finished after {self._seconds:g} s; the node continues"
            raise OtpError(f"{text}; see `otp ps`") from error

    def _seconds_left(self) -> float:
        return self._deadline - time.monotonic()


def stop_distant_node(control: ControlConnection, seconds: float) -> int:
    """Shuts down a node that may understand no request, and returns its pid. Raises OtpError.

    Every version shuts down gracefully at SIGTERM.
    """
    pid = control.node_pid()
    try:
        pidfd = open_pidfd(pid) if pid else None
    except ProcessLookupError:
        return pid

    try:
        if pid:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        else:  # no signal reaches into another container
            with suppress(Disconnected):
                control.ask(StopNode(), timeout=seconds)
        if not is_readable(control.fileno() if pidfd is None else pidfd, seconds):
            raise OtpError(f"the node has not exited after {seconds:g} s, and continues to stop")
    finally:
        if pidfd is not None:
            os.close(pidfd)
    return pid


def _is_taken(rows: Sequence[ProcessInfo], target: Selection) -> bool:
    """Whether `otp restart` takes a target: each name, but of a pattern only what should run."""
    return not target.by_pattern or target.is_due or _runs(rows, target)


def _with_stopped(
    rows: Sequence[ProcessInfo], targets: list[Selection], *, rolling: bool
) -> list[Selection]:
    """If a restart would take no target, it takes those that `otp stop` has stopped.

    That is a script which stops its workers, migrates, and restarts them with the same pattern.
    """
    if any(_is_taken(rows, target) for target in targets):
        return targets

    def starts(row: ProcessInfo) -> bool:
        if rolling and row.type == "supervisor":  # it stands for its running children
            return False
        return row.paused and row.autostart and _is_stopped_for_now(row)

    return [replace(target, is_due=starts(target.row)) for target in targets]


def _is_stopped_for_now(row: ProcessInfo) -> bool:
    return state_name(row) == "stopped" and not row.kept


def _runs(rows: Sequence[ProcessInfo], target: Selection) -> bool:
    if state_name(target.row) == "standby":  # with --new-code, its next start needs that code
        return target.row.autostart
    return should_run(target.row) and not _is_by_hand(rows, target)


def _is_by_hand(rows: Sequence[ProcessInfo], target: Selection) -> bool:
    """Whether a supervisor has only jobs that people start, such as the replicas of one."""
    if target.row.type != "supervisor":
        return False
    below = [row for row in rows if is_below(row.path, target.row.path)]
    return bool(below) and not any(row.autostart or should_run(row) for row in below)


def _namesake(rows: Sequence[ProcessInfo], path: str) -> str:
    """For the id of the root, returns the path of its child with that id. Otherwise ""."""
    if path != root_of(rows).path:
        return ""
    return next((row.path for row in rows if row.path == f"{path}/{path}"), "")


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
        "start_failed": (
            f"{path} {phrases.DID_NOT_START}: {error.detail}; see `otp logs {shell_word(path)}`"
        ),
        "running": f"{path} is already running; `otp restart` restarts it",
        "restarting": f"{path} is waiting for its next restart; `otp restart` starts it now",
        "standby": f"{path} is on standby: {error.detail}",
        "not_found": f"{path} no longer exists",
        "simple_one_for_one": (
            f"{path} was started from a template; it can only be started through the Python API"
        ),
    }
    return OtpError(texts.get(error.reason) or str(error))


def wait_until_stable(
    run_dir: str, path: str, seconds: float, on_unstable: OnUnstable = lambda row: None
) -> None:
    """Waits until all processes below `path` ("": of the node) run without restarts.

    Raises OtpError after `seconds`, or if the node exits.
    """
    with closing(ControlConnection.of(run_dir)) as control:
        wait_for_stability(control, run_dir, path, seconds, on_unstable)


def wait_for_stability(
    control: ControlConnection,
    run_dir: str,
    path: str,
    seconds: float,
    on_unstable: OnUnstable = lambda row: None,
) -> None:
    """`wait_until_stable` over an open connection, which it subscribes to reports."""
    try:
        stable_for = trial_seconds(control, control.ask(NodeInfo()))
        _wait_until_stable(control, path, seconds, stable_for, on_unstable)
    except (EOFError, Disconnected) as error:
        text = exit_text(run_dir) or "the node exited while starting"
        raise OtpError(text) from error


def _wait_until_stable(
    control: ControlConnection,
    path: str,
    seconds: float,
    stable_for: Mapping[str, float],
    on_unstable: OnUnstable = lambda row: None,
) -> None:
    control.ask(Subscribe())
    root = control.ask(GetDeclared()).tree.id
    # As in an update, a long trial does not count towards the timeout.
    trials = [length for child, length in stable_for.items() if not path or is_within(child, path)]
    deadline = time.monotonic() + seconds + max((STABLE_SECONDS, *trials)) - STABLE_SECONDS
    while True:
        # Before the request, so that a slow reply does not count as running time.
        now = time.time()
        rows = control.ask(NodeInfo())
        waiting = unstable(rows, path, now, stable_for)
        # Without the root or the mailroom, the node is exiting or restarting the whole tree.
        if not waiting and {root, "otp/mailroom"} <= {row.path for row in rows}:
            return
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            why = {row.path: f" ({row.last_exit})" for row in rows if row.last_exit}
            names = ", ".join(f"{name}{why.get(name, '')}" for name in [*waiting][:NAMES_MAX])
            text = f"still down or restarting after {view.span(seconds)}: {names or root}"
            raise OtpError(f"{text}; see `otp logs`")
        for row in rows:
            if row.path in waiting:
                on_unstable(row)
        control.report(time.monotonic() + min(remaining, POLL_SECONDS_MAX, *waiting.values()))


def unstable(
    rows: Sequence[ProcessInfo],
    path: str,
    now: float,
    stable_for: Mapping[str, float] | None = None,
) -> dict[str, float]:
    """Returns the processes below `path` that are younger than STABLE_SECONDS or `stable_for`.

    Each has the seconds until then. Stopped children do not count, but supervisors that stop by
    themselves do: they give up. Keys do not count either, since new ones may start all the time.
    """
    seconds_needed = {}
    for row in rows:
        below = not path or is_within(row.path, path)
        remaining = max(STABLE_SECONDS, (stable_for or {}).get(row.path, 0.0))
        if is_off_on_purpose(row):
            continue
        # A child with `recycle` has completed a run. The present one may always be too young.
        if row.last_exit == "normal: recycled" and row.status in ("running", "recycling"):
            continue
        if row.type == "supervisor":
            if row.state == "running" or not (below or is_below(path, row.path)):
                continue
        elif not below or row.state == "undefined" or row.key is not None:
            continue
        elif row.state == "running":
            remaining -= now - row.started
        if remaining > 0:
            seconds_needed[row.path] = remaining
    return seconds_needed
