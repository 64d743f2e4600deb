"""All exceptions that otp raises.

A message reads "call Add to counter: no reply within 5 s; the request may still be processed": the
operation, what failed, then what to expect or to do. The same values are fields of the exception.
Each error can be pickled. Some are also a builtin exception, such as TimeoutError. Those for a dead
process or a lost connection are not: `except OSError` around code that opens a file must not hide
them.

`what` is the operation ("call Add", "monitor"), `to` the address of the receiver.
"""

# A process pool loads this module at its start, so it imports only what every error needs.
lazy from collections.abc import Iterable
lazy from typing import Any

from otp.core import phrases
from otp.core.record import Record
lazy from otp.core.text import one_line


def _restore(cls: type[OtpError], args: tuple[Any, ...], state: dict[str, Any]) -> OtpError:
    error = cls.__new__(cls, *args)
    error.args = args  # OSError.__new__, of TimeoutError, leaves them empty
    error.__dict__.update(state)
    return error


class OtpError(Exception):
    """The base class of all errors of otp::

        try:
            node.call("nobody", Get("colour"))
        except otp.OtpError as error:
            assert isinstance(error, otp.NoProcess)

    The subclass tells you whether a failed call is safe to repeat. After NoProcess or Overloaded,
    the request has not run. After CallTimeout, ServerDown or Disconnected, it may have run.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, pickle passes the message to the constructor, which takes other arguments.
        return _restore, (type(self), self.args, dict(self.__dict__))


class Problem(Record):
    """One mistake in a supervision tree.

    Trees from YAML have `file`, `line` and `column` (both from 1); trees from Python have `path`
    ("root/counter.restart").
    """

    __match_args__ = ("message", "file", "line", "column", "path")

    message: str
    file: str | None = None
    line: int | None = None
    column: int | None = None
    path: str | None = None

    def __init__(
        self,
        message: str,
        file: str | None = None,
        line: int | None = None,
        column: int | None = None,
        path: str | None = None,
    ) -> None:
        vars(self).update(message=message, file=file, line=line, column=column, path=path)

    def __str__(self) -> str:
        if self.file is None:
            return f"{self.path}: {self.message}" if self.path else self.message
        if self.line is None:
            return f"{self.file}: {self.message}"
        return f"{self.file}:{self.line}:{self.column}: {self.message}"


class SpecError(OtpError, ValueError):
    """The supervision tree is invalid, so nothing was started. The message lists each problem."""

    def __init__(self, problems: Iterable[Problem]) -> None:
        self.problems = list(problems)
        super().__init__("\n".join(map(str, self.problems)))


class CallTimeout(OtpError, TimeoutError):
    """No reply arrived in time. The request may still be processed.

    `killed` is True if a stream item timed out and its process was killed.
    """

    def __init__(self, *, what: str, to: str, seconds: float, killed: bool = False) -> None:
        self.what, self.to, self.seconds, self.killed = what, to, seconds, killed
        text = f"{what} to {to}: no reply within {seconds:g} s; the request may still be processed"
        if killed:
            text = f"{what}: no result within {seconds:g} s, so its process {to} was killed"
        super().__init__(text)


class NoProcess(OtpError, LookupError):
    """No process has this address. The request was not processed."""

    def __init__(self, *, what: str, to: str) -> None:
        self.what, self.to = what, to
        hint = f" (addresses begin below the root: {to[5:]!r})" if to.startswith("root/") else ""
        text = f"{what} to {to}: no such process{hint}; the request was not processed"
        super().__init__(text)


class SomeFailed(OtpError):
    """A call through `ref_all` has failed for some workers or nodes. The others have run it.

    `results` and `errors` are by address. A node that was not reached has one entry in `errors`.
    """

    _NAMES_MAX = 5

    def __init__(self, *, what: str, results: dict[str, Any], errors: dict[str, Exception]) -> None:
        self.what = what
        self.results = results
        self.errors = errors
        names = [f"{to} ({type(error).__name__})" for to, error in errors.items()]
        if more := names[self._NAMES_MAX :]:
            names[self._NAMES_MAX :] = [f"and {len(more)} more"]
        text = f"{what} failed for {', '.join(names)}; {len(results)} succeeded"

        # Workers of one class mostly fail alike, so each type of error is spelled out once.
        first_of_type: dict[type, str] = {}
        for to, error in errors.items():
            if message := one_line(str(error or "").removeprefix(f"{what} to {to}: ")):
                first_of_type.setdefault(type(error), f"; {to}: {message}")
        super().__init__(text + "".join([*first_of_type.values()][: self._NAMES_MAX]))


class NotRestarted(CallTimeout, NoProcess):
    """The child at this address was being restarted during the whole timeout of a call."""

    def __init__(self, *, what: str, to: str, seconds: float) -> None:
        self.what, self.to, self.seconds, self.killed = what, to, seconds, False
        text = f"it was not restarted within {seconds:g} s; the request was not processed"
        self.args = (f"{what} to {to}: {text}",)


class ServerDown(OtpError):
    """The server exited, for `reason`, before it replied. The request may have been processed."""

    _unread = False
    """True if the server definitely had not started on the request."""

    def __init__(self, *, what: str, to: str, reason: Any) -> None:
        self.what, self.to, self.reason = what, to, reason
        super().__init__(
            f"{what} to {to}: the server exited before it replied ({reason}); "
            "the request may have been processed"
        )


class NodeDown(OtpError):
    """The receiver's node is not connected, or its connection was lost before the reply.

    If `sent` is False, the request was not sent. Otherwise it may have been processed.
    """

    def __init__(self, *, what: str, to: str, node: str, sent: bool = True, why: str = "") -> None:
        self.what, self.to, self.node, self.sent = what, to, node, sent
        lost = (
            f"connection to node {node} lost before the reply; the request may have been processed"
        )
        absent = f"node {node} is not connected; the request was not sent"
        text = f"{what} to {to}: {lost if sent else absent}"
        super().__init__(f"{text}: {why}" if why else text)


class Disconnected(OtpError):
    """The connection was lost before the reply. The request may have been processed.

    otp does not retry it.
    """

    def __init__(self, *, what: str, to: str) -> None:
        self.what, self.to = what, to
        super().__init__(
            f"{what} to {to}: connection lost before the reply; the request may have been processed"
        )


class Overloaded(OtpError):
    """A queue on the way to the receiver is full; `limit` says which limit. Nothing was sent."""

    def __init__(self, *, what: str, to: str, limit: str) -> None:
        self.what, self.to, self.limit = what, to, limit
        super().__init__(f"{what} to {to}: queue full ({limit}); nothing was sent, retry later")


class Undecodable(OtpError, ValueError):
    """The receiver does not accept this message; `problem` says why. It was not processed.

    However, if `processed` is True, the handler did run, but its result could not be sent.
    """

    processed = False

    def __init__(self, *, what: str, to: str, problem: str, processed: bool = False) -> None:
        self.what, self.to, self.problem, self.processed = what, to, problem, processed
        outcome = "the method has already run" if processed else "the message was not processed"
        super().__init__(f"{what} to {to}: {problem}; {outcome}")


class RemoteError(OtpError):
    """The method `what` ran and raised an OtpError, usually from a call that it made itself.

    The original error is the `__cause__`. It is wrapped because it would otherwise mislead the
    caller: `NoProcess`, for example, promises that nothing has run.
    """

    def __init__(self, *, what: str, problem: str) -> None:
        self.what, self.problem = what, problem
        super().__init__(f"{what} raised {problem}")


class HookFailed(OtpError):
    """A `CallHook` raised an exception, which is the `__cause__`. The actor keeps running.

    `hook` names its class and method. The call was not processed, unless `processed` is True.
    """

    processed = False

    def __init__(self, *, what: str, hook: str, problem: str, processed: bool = False) -> None:
        self.what = what
        self.hook = hook
        self.problem = problem
        self.processed = processed
        outcome = "the method has already run" if processed else "the call was not processed"
        super().__init__(f"{what}: the hook {hook} failed ({problem}); {outcome}")


class StreamClosed(OtpError):
    """The actor `to` closed the stream because it was not read for `seconds`.

    If `seconds` is None, the stream was closed because the caller cancelled a read.
    """

    def __init__(self, *, to: str, seconds: float | None) -> None:
        self.to, self.seconds = to, seconds
        text = (
            "a read was cancelled; to wait without cancelling it, use asyncio.wait or "
            "asyncio.shield"
        )
        if seconds is not None:
            text = f"it was not read for {seconds:g} s; read faster, or raise `stream_timeout`"
        super().__init__(f"{to} has closed the stream: {text}")


class TaskFailed(OtpError, RuntimeError):
    """The function of `task` raised an exception, or its process exited, for `reason`."""

    def __init__(self, *, task: str, reason: Any) -> None:
        self.task, self.reason = task, reason
        super().__init__(f"task {task} failed: {reason}")


class AlreadyRegistered(OtpError, LookupError):
    """Another process, `holder`, already has this key in a registry of unique keys."""

    def __init__(self, *, registry: str, key: str, holder: str) -> None:
        self.registry, self.key, self.holder = registry, key, holder
        super().__init__(f"register {key!r} in {registry!r}: the key already belongs to {holder}")


class StartError(OtpError, RuntimeError):
    """`who` (the path of a child, or a node) did not start, for `reason`."""

    def __init__(self, *, who: str, reason: Any) -> None:
        self.who, self.reason = who, reason
        super().__init__(f"{who} did not start: {reason}")


REFUSALS = {
    "already_started": "a child with this id is already running",
    "already_present": "a child with this id exists, but is stopped; restart or delete it",
    "not_found": "the supervisor has no such child",
    "running": "the child is running; terminate it first",
    "restarting": "the child is being restarted; terminate it first",
    "simple_one_for_one": "children of a simple_one_for_one supervisor have no ids; use the pid",
    "bad_spec": "the child spec is not valid",
}
"""The reasons for which a supervisor refuses a request, as OTP names them."""


class SupervisorError(OtpError):
    """A supervisor refused a request; `reason` is a key of REFUSALS, or another OTP reason.

    `request` is the name of the request ("delete_child"), and `child` is the id or pid in it.
    `detail` gives more information, such as the error of a child that did not start.
    """

    def __init__(
        self, *, request: str, supervisor: str, child: str, reason: str, detail: str = ""
    ) -> None:
        self.request, self.supervisor, self.child = request, supervisor, child
        self.reason, self.detail = reason, detail
        operation = f"{request} {child}" if child else request
        problem = f"{reason}: {detail}" if detail else REFUSALS.get(reason, reason)
        # An upgrade concerns the whole node, so the request's name would explain nothing.
        is_general = reason == phrases.UPGRADING
        super().__init__(problem if is_general else f"{operation} at {supervisor}: {problem}")


class Unexpected(OtpError, AssertionError):
    """A report that `expect` was told to reject with `never` has arrived; `seen` is the report."""

    def __init__(self, *, what: str, seen: Any) -> None:
        self.what, self.seen = what, seen
        super().__init__(f"unexpected {what}: {seen}")


class InjectedCrash(Exception):
    """Raised in a worker by `crash` of the pytest plugin, as if the worker's code had a bug."""


class Ignore(Exception):
    """Raise this in a GenServer's `__init__` to skip starting it; the supervisor continues."""


class Stop(Exception):
    """Raise this in a handler to stop the server. `terminate` runs first.

    The reasons "normal", "shutdown" and "shutdown: ..." do not count as failures, so a transient
    child is not restarted. With any other reason, it is restarted.
    """

    def __init__(self, reason: str = "normal") -> None:
        self.reason = reason
        super().__init__(reason)


class WrongVersion(OtpError):
    """The version of otp on the `node` is more than one release from `ours`. Nothing was sent."""

    def __init__(self, *, node: str, ours: str, step: str) -> None:
        self.node = node
        self.ours = ours
        self.step = step
        super().__init__(
            f"the node runs otp {node} and this is {ours}, which are more than one release apart; "
            f"{step}"
        )


class NotRunning(OtpError):
    """No node answers at `where`. If it is known why the node exited, `ended` has the reason."""

    def __init__(self, *, where: str, problem: str, ended: str = "") -> None:
        self.where, self.problem, self.ended = where, problem, ended
        super().__init__(
            f"the node at {where} has exited: {ended}"
            if ended
            else f"no node answers at {where} ({problem}); start it, or check the path"
        )

    def because(self, ended: str) -> NotRunning:
        """Returns the same error with the reason why the node exited."""
        return NotRunning(where=self.where, problem=self.problem, ended=ended)
