"""Reports: the events in a node that an operator can see, and their text.

The log, `otp events`, `otp top`, the metrics and the tests all read the same stream of reports.
"""

from __future__ import annotations

import msgspec

from otp.core import phrases
from otp.core.messages import AUTO_SHUTDOWN, NORMAL, SHUTDOWN, Reason
from otp.core.text import escape_controls


class Report(msgspec.Struct, frozen=True, tag=True):
    """The base class of all reports.

    `path` is the child's full path, starting with the root's id (`root/pool/w1`); `at` is in
    seconds since the epoch.
    """

    path: str
    at: float


class ChildStarted(Report, frozen=True):
    """A child started, and is ready if it has a readiness probe.

    `pid` is the OS pid, 0 for a supervisor. A worker's `start_method` is "fork", "import" for a
    fork that imports a module itself, or "interpreter". `start_reason` explains the last two.
    """

    pid: int = 0
    restarts: int = 0
    start_method: str = ""
    start_reason: str = ""


class ChildExited(Report, frozen=True):
    """A child that had started exited; `restart` is True if its supervisor restarts it."""

    pid: int = 0
    reason: Reason = NORMAL
    restart: bool = False


class OrphansKilled(Report, frozen=True):
    """A child exited on its own, and the node killed `count` processes that it had started.

    `text` names one of them.
    """

    count: int = 0
    text: str = ""


class ChildStartFailed(Report, frozen=True):
    """A child did not start, for `reason`."""

    reason: Reason = NORMAL


class GaveUp(Report, frozen=True):
    """A supervisor stopped its children and exited, usually after too many restarts."""

    reason: Reason = SHUTDOWN


BACKOFF = "backoff"
"""The text of RestartDelayed for a usual pause. Any other one says that there were too many."""


class RestartDelayed(Report, frozen=True):
    """A child that exited will be restarted in `seconds`; `text` gives the reason for the delay."""

    seconds: float = 0.0
    text: str = ""


class RunSkipped(Report, frozen=True):
    """A child with a `schedule` was due and did not start; `text` says why."""

    text: str = ""


class EssentialEnded(Report, frozen=True):
    """An essential child exited and will not be restarted: the node exits with `exit_code`."""

    reason: str = ""
    exit_code: int = 0


class NodeFault(Report, frozen=True):
    """The node had a problem of its own, such as a lost zygote or mailroom, and continues."""

    text: str = ""


class MessagesDropped(Report, frozen=True):
    """The queue to `path` was full: casts were dropped, calls failed with `Overloaded`.

    Or messages were dropped for the cause in `text`. If their receiver is no process of this node,
    `text` also names it, and `path` is the root. Messages that are `undeliverable` had no receiver
    that could take them. `otp_messages_dropped_total` leaves those out, since alerts on that metric
    are about capacity.
    """

    count: int = 0
    text: str = ""
    undeliverable: bool = False


class PeerUp(Report, frozen=True):
    """Another node connected; `path` is its name."""


class PeerDown(Report, frozen=True):
    """The connection to another node was lost; `path` is its name.

    If `is_attempt`, there was no connection, and an attempt to open one has failed.
    """

    text: str = ""
    is_attempt: bool = False


class StrangerRejected(Report, frozen=True):
    """Connections without the right authkey or certificate were rejected.

    `path` is the address that they came from and `text` the problem with the last one. `count` is
    the number of rejections since the previous report. There is at most one such report per minute.
    """

    count: int = 1
    text: str = ""


AnyReport = (
    ChildStarted
    | ChildExited
    | OrphansKilled
    | ChildStartFailed
    | GaveUp
    | RestartDelayed
    | RunSkipped
    | EssentialEnded
    | NodeFault
    | MessagesDropped
    | PeerUp
    | PeerDown
    | StrangerRejected
)


class ExitSummary:
    """Summarises in one line why a node exits, from its reports."""

    def __init__(self) -> None:
        self.text = ""
        self._last_crash = ""

    def add(self, report: Report) -> None:
        """Takes the next report."""
        match report:
            case ChildExited(path, _, _, reason) if reason.kind not in ("normal", "shutdown"):
                self._last_crash = f"; last crash: {path} ({reason})"
            case GaveUp(path, _, reason):
                self.text = f"{path} gave up: {reason.text or reason}{self._last_crash}"
            case EssentialEnded(path, _, reason):
                self.text = f"essential child {path} exited: {reason}"
            case NodeFault(path, _, text):
                self.text = f"{path}: {text}"


NOT_PRELOADED = "the child was added later; to share the module, list it in `preload`"
"""Ends the `start_reason` of a worker whose module the zygote has not tried to import."""
REASONS_MAX = 1_000
"""How many reasons for slow starts a log remembers. After that, it may repeat them."""


class LoggedReasons:
    """Lets a log give each reason for a slow start only once."""

    def __init__(self) -> None:
        self._seen: set[str] = set()

    def without_repeat(self, report: Report) -> Report:
        """Returns the report to log."""
        if not isinstance(report, ChildStarted) or not report.start_reason:
            return report
        reason = report.start_reason
        # If the zygote has tried to share the module, a `NodeFault` has given the reason.
        was_reported = report.start_method == "import" and not reason.endswith(NOT_PRELOADED)
        if was_reported or reason in self._seen:
            return msgspec.structs.replace(report, start_reason="")
        if len(self._seen) >= REASONS_MAX:
            self._seen.clear()
        self._seen.add(reason)
        return report


def report_text(report: Report) -> str:
    """The report as a log line, without its time.

    Control characters are escaped: an exit reason, for example, can have any text.
    """
    return escape_controls(_text(report))


def _text(report: Report) -> str:
    match report:
        case ChildStarted(path, _, pid, restarts):
            text = f"{path}: started{_pid(pid)}{f' (restart {restarts})' if restarts else ''}"
            return f"{text}; {report.start_reason}" if report.start_reason else text
        case ChildExited(path, _, pid, reason, restart):
            then = ", restarting" if restart else ""
            return f"{path}: {phrases.EXITED}{_pid(pid)} ({reason}){then}"
        case OrphansKilled(path, _, count, text):
            what = "a process" if count == 1 else f"{count} processes"
            return f"{path}: killed {what} that it had left running ({text})"
        case ChildStartFailed(path, _, reason):
            return f"{path}: {phrases.DID_NOT_START} ({reason})"
        case GaveUp(path, _, reason) if reason == AUTO_SHUTDOWN:
            return f"{path}: shut down, because its significant children exited (auto_shutdown)"
        case GaveUp(path, _, reason):
            return f"{path}: gave up: {reason.text or 'too many restarts'}"
        case RestartDelayed(path, _, seconds, text):
            return f"{path}: restarting in {seconds:.3g} s ({text})"
        case RunSkipped(path, _, text):
            return f"{path}: a scheduled run was skipped ({text})"
        case EssentialEnded(path, _, reason, code):
            problem = f"essential child exited and will not be restarted ({reason})"
            return f"{path}: {problem}; the node exits with code {code}"
        case NodeFault(path, _, text):
            return f"{path}: {text}"
        case MessagesDropped(path, _, count, text):
            return f"{path}: {_number(count, 'message')} dropped ({text or 'queue full'})"
        case PeerUp(path, _):
            return f"node {path}: connected"
        case PeerDown(path, _, text, is_attempt):
            return f"node {path}: {'cannot connect' if is_attempt else 'connection lost'} ({text})"
        case StrangerRejected(path, _, count, text):
            return f"{path}: {_number(count, 'connection')} rejected ({text})"
        case _:
            return str(report)


def _pid(pid: int) -> str:
    return f", pid {pid}" if pid else ""


def _number(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"
