"""Starts, follows and describes updates: the restarts and reloads that a node carries out."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

from otp.client.control import view
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.core.errors import Disconnected, OtpError, Undecodable
from otp.core.requests import (
    CancelUpdate,
    ChildNews,
    ListUpdates,
    Update,
    UpdateInfo,
    WatchUpdate,
)

if TYPE_CHECKING:
    from otp.client.control_connection import ControlConnection

OnNews = Callable[[ChildNews], None]
WATCH_SECONDS_MAX = 3600.0
"""Without a timeout, a command asks the node again after this time."""
OLDER_NODE = "this node is older than the command; restart it"


def new_update(**fields: Any) -> Update:
    """Returns a request with an id of its own."""
    return Update(os.urandom(8).hex(), **fields)


def carry_out(
    control: ControlConnection,
    request: Update,
    seconds: float,
    on_news: OnNews = lambda news: None,
    on_cancel: Callable[[], None] = lambda: None,
) -> UpdateInfo:
    """Has the node carry out an update, and returns its end. Ctrl-C cancels it.

    `on_cancel` is called if the cancelled update still has to finish its current process.
    Raises Undecodable if the node is too old for updates, and what `follow` raises.
    """
    try:
        info = control.ask(request, timeout=ANSWER_SECONDS_MAX)
        return follow(control, info, seconds, on_news)
    except KeyboardInterrupt:
        with suppress(OtpError, OSError), closing(control.another()) as other:
            if not other.ask(CancelUpdate(request.id), timeout=ANSWER_SECONDS_MAX).has_ended:
                on_cancel()
        raise


def follow(
    control: ControlConnection, info: UpdateInfo, seconds: float, on_news: OnNews
) -> UpdateInfo:
    """Returns the end of an update. Raises OtpError after `seconds` plus trials and pauses."""
    from otp.client.control_connection import NoReplyInTime  # late: `--help` needs no client

    deadline = time.monotonic() + seconds
    seen = 0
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
            raise OtpError(f"{text}; the node continues; see `otp wait`") from error
        seen += len(info.news)
        for news in info.news:
            on_news(news)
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
    if info.state != "running":
        problem = view.one_line(info.problem, None)
        text = {"done": "updated", "failed": f"update failed: {problem}"}.get(info.state)
        return f"{title(info)}: {text or f'update {problem}'}"
    text = f"{title(info)}: updating, {min(info.done + 1, info.changes)} of {info.changes}"
    if not info.phase:
        return text
    who = "" if info.phase == "pausing" else f"{info.child.partition('/')[2]} is "
    passed = now - info.since  # it includes the start before a trial
    limit = f" of {_span(info.seconds)}" if info.seconds >= max(passed, 1) else ""
    return f"{text}; {who}{info.phase} ({_span(passed)}{limit})"


def _span(seconds: float) -> str:
    """`view.span` without a second unit that is 0."""
    text = view.span(seconds)
    return text[:-3] if text[-3:-1] == "00" else text


def list_updates(control: ControlConnection, seconds: float) -> list[UpdateInfo]:
    """Returns the updates of a node; none if it is too old to have any."""
    try:
        infos: list[UpdateInfo] = control.ask(ListUpdates(), timeout=seconds)
    except Undecodable:
        return []
    return infos
