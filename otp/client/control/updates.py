"""Starts, follows and describes updates: the restarts, reloads and deploys of a node."""

from __future__ import annotations

import os
import re
import shlex
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

from otp.client.control import view
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.core.errors import Disconnected, OtpError
from otp.core.requests import (
    CancelUpdate,
    ChildNews,
    Deploy,
    DeployStep,
    ListUpdates,
    Rollback,
    Update,
    UpdateCode,
    UpdateInfo,
    WatchUpdate,
)
from otp.telemetry.health import noun_for

if TYPE_CHECKING:
    from otp.client.nodes.control_connection import ControlConnection

OnEvent = Callable[[ChildNews], None]
OnProgress = Callable[[UpdateInfo], None]
WATCH_SECONDS_MAX = 3600.0
"""Without a timeout, a command asks the node again after this time."""
_STEPS: dict[DeployStep, str] = {
    "saving": "saving the code",
    "importing": "importing the code",
    "checking": "checking durable data",
    "upgrading": "replacing durable children with a new version",
    "migrating": "running migrations",
    "adding": "starting new children",
    "replacing": "replacing processes",
    "trial": "the new processes are on trial",
    "reloading": "applying the rest of the tree",
    "undoing": "undoing the changes",
}


def new_id() -> str:
    """Returns an id for an update."""
    return os.urandom(8).hex()


def new_update(**fields: Any) -> Update:
    """Returns a request with an id of its own."""
    return Update(new_id(), **fields)


def carry_out(
    control: ControlConnection,
    request: Update | UpdateCode | Deploy | Rollback,
    seconds: float,
    on_event: OnEvent = lambda event: None,
    on_cancel: Callable[[], None] = lambda: None,
    on_progress: OnProgress = lambda info: None,
) -> UpdateInfo:
    """Has the node carry out an update, and returns its end. Ctrl-C cancels it.

    `on_cancel` is called if the cancelled update still has to finish its current process.
    Raises what `follow` raises.
    """
    id = request.update.id if isinstance(request, UpdateCode) else request.id
    try:
        info = control.ask(request, timeout=ANSWER_SECONDS_MAX)
        return follow(control, info, seconds, on_event, on_progress)
    except KeyboardInterrupt:
        with suppress(OtpError, OSError), closing(control.another()) as other:
            if not other.ask(CancelUpdate(id), timeout=ANSWER_SECONDS_MAX).has_ended:
                on_cancel()
        raise


def follow(
    control: ControlConnection,
    info: UpdateInfo,
    seconds: float,
    on_event: OnEvent,
    on_progress: OnProgress = lambda info: None,
) -> UpdateInfo:
    """Returns the end of an update. Raises OtpError after `seconds` plus trials and pauses."""
    from otp.client.nodes.control_connection import NoReplyInTime  # late: `--help` needs no client

    deadline = time.monotonic() + seconds
    seen = 0
    on_progress(info)
    while not info.has_ended:
        left = max(deadline + info.waited - time.monotonic(), 0.001)
        try:
            request = WatchUpdate(info.id, info.version, seen)
            info = control.ask(request, timeout=min(left, WATCH_SECONDS_MAX))
        except Disconnected as error:
            raise OtpError("the node exited during the update") from error
        except NoReplyInTime as error:
            if left > WATCH_SECONDS_MAX:
                continue
            text = f"{info.child or title(info)}: not finished after {seconds:g} s"
            advice = info.advice("see `otp wait`")
            raise OtpError(f"{text}; the node continues; {advice}") from error
        seen += len(info.news)
        for event in info.news:
            on_event(event)
        on_progress(info)
    return info


def including(infos: Sequence[UpdateInfo], paths: Sequence[str]) -> list[UpdateInfo]:
    """Returns the updates of the children at these full paths, above or below; without any, all."""
    wanted = tuple(f"{path}/" for path in paths)

    def is_wanted(path: str) -> bool:
        return path.startswith(wanted) or any(one.startswith(path) for one in wanted)

    return [one for one in infos if not paths or any(is_wanted(f"{p}/") for p in one.paths)]


def title(info: UpdateInfo) -> str:
    """The path of the child, or of the supervisor that has all children of an update."""
    return os.path.commonpath(info.paths) if info.paths else "the tree"


def describe(info: UpdateInfo, now: float) -> str:
    """One line: `shop/worker: updating, 1 of 3; worker/0 is stopping (2m of 10m)`."""
    if info.state == "waiting":
        return f"{title(info)}: an update is waiting for an earlier one to finish"
    if info.state == "done":
        return outcome(info)
    if info.has_ended:
        failed = "failed: " if info.state == "failed" else ""
        return f"{title(info)}: {noun_for(info)} {failed}{view.one_line(info.problem, None)}"
    text = f"{title(info)}: {activity(info)}"
    if not info.phase:
        return text
    passed = now - info.since  # it includes the start before a trial
    limit = f" of {_span(info.seconds)}" if info.seconds >= max(passed, 1) else ""
    return f"{text} ({_span(passed)}{limit})"


def activity(info: UpdateInfo) -> str:
    """Describes an unfinished update without a clock, for a line that only changes with it."""
    if info.state == "waiting":
        return "waiting for its turn"
    if info.phase == "pausing":
        return f"{_progress(info)}; pausing"
    child = info.child.partition("/")[2]  # the shared trial of a deploy has only the root
    if info.phase == "waiting" and (way_out := info.advice("")):
        return f"waiting for {child}; {way_out}"
    return (
        f"{_progress(info)}; {child} is {info.phase}" if child and info.phase else _progress(info)
    )


def outcome(info: UpdateInfo) -> str:
    """Describes an update that has succeeded: `shop now runs 3fa2c1d0`."""
    deploy = info.deploy
    if deploy is None or noun_for(info) == "update":
        return f"{title(info)}: updated"
    root = title(info).partition("/")[0]
    if deploy.is_unchanged and deploy.compared:
        compared = ", ".join(deploy.compared)
        if deploy.tracked_in:  # the tracked files come last
            compared += f" in {' and '.join(deploy.tracked_in)}"
        advice = "for other changes, use `otp deploy --force`"
        return f"{root} already runs {deploy.release} (compared: {compared}); {advice}"
    if deploy.is_unchanged:
        return f"{root} already runs {deploy.release}"
    if deploy.dry_run:
        return f"{root} would run {deploy.release}; nothing was changed"
    return f"{root} now runs {deploy.release}"


def warnings_of(end: UpdateInfo) -> list[str]:
    """Returns what the node has to say about an update of any kind."""
    return [*(end.deploy.warnings if end.deploy else ()), *end.notes]


def notes_of(end: UpdateInfo, node_options: Sequence[str]) -> list[str]:
    """Returns the warnings of a deploy, and the command for the programs that it left alone."""
    notes = warnings_of(end)
    if (deploy := end.deploy) is None:
        return notes
    if deploy.not_migrated and deploy.kind == "deploy" and end.state != "cancelled":
        command = shlex.join(["otp", "deploy", "--migrate", *node_options])
        skipped = f"{', '.join(deploy.not_migrated)} {'would' if deploy.dry_run else 'did'} not run"
        notes.append(f"{skipped}; if the new code needs a migration, use `{command}`")
    programs = (child.path for child in deploy.children if child.why == "program")
    paths = [path for path in programs if path not in deploy.not_migrated]
    if not (paths and (deploy.committed or end.state == "done")):
        return notes
    command = shlex.join(["otp", "restart", *paths, "--rolling", *node_options])
    first = "restore the files and " if deploy.kind == "rollback" else ""
    why = "programs cannot be rolled back without release folders, so they are left alone"
    if deploy.kind == "deploy" and deploy.committed and deploy.release != deploy.previous:
        verb = "runs" if len(paths) == 1 else "run"
        why = f"{', '.join(paths)} still {verb} the old code: {why}"
    return [*notes, f"{why}; to replace them, {first}run `{command}`"]


def next_step_of(end: UpdateInfo, node_options: Sequence[str]) -> list[str]:
    """Returns the last line for a tree that does not serve, with a command for the same node."""
    text = end.deploy.next_step if end.deploy else ""
    return [for_node(text, node_options)] if text else []


def for_node(text: str, node_options: Sequence[str]) -> str:
    """Adds the options to each command in a text, which the node has written without them."""
    options = [*map(shlex.quote, node_options)]
    return re.sub(r"`otp [^`]*(?=`)", lambda command: " ".join([command[0], *options]), text)


def _progress(info: UpdateInfo) -> str:
    count = f"{min(info.done + 1, info.changes)} of {info.changes}"
    if info.deploy is None:
        return f"updating, {count}"
    release = f" to {info.deploy.release}" if info.deploy.release else ""
    text = f"{noun_for(info)}{release}, {_STEPS.get(info.deploy.step, 'beginning')}"
    return f"{text}, {count}" if info.deploy.step == "replacing" and info.changes else text


def _span(seconds: float) -> str:
    """`view.span` without a second unit that is 0."""
    text = view.span(seconds)
    return text[:-3] if text[-3:-1] == "00" else text


def list_updates(control: ControlConnection, seconds: float) -> list[UpdateInfo]:
    """Returns the updates of a node. Raises OtpError."""
    infos: list[UpdateInfo] = control.ask(ListUpdates(), timeout=seconds)
    return infos
