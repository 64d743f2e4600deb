"""The requests that supervisors have not answered yet, and the form of their replies."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, Literal

from otp.core.loop.containment import Recover, contained
from otp.core.loop.reactor import Reactor, Timer
from otp.core.protocol.frames import Failure
from otp.core.requests import (
    ChildInfo,
    GetChildSpec,
    RestartChild,
    StartChild,
    StartDynamic,
    SupervisorQuery,
    WhichChildren,
)
from otp.supervisor import events as e
from otp.supervisor.running import RunningSupervisor

Respond = Callable[[Any], None]
"""Sends the reply to a request. A `Failure` is sent as an error."""
QUERY_WAIT_SECONDS = 24.0
"""How long a query waits for a busy supervisor. It is long so that callers see the result of a
slow restart, but leaves time to reach a client that gives up after 30 seconds."""
SPEC_WAIT_SECONDS = 1.0
"""The same for the spec of a running child, which commands ask for with a short timeout."""


def failing(respond: Respond) -> Recover:
    """Returns what answers a request after an exception. Only the first answer to it counts."""
    return lambda problem: respond(Failure("supervisor", f"internal_error: {problem}"))


class OpenCalls:
    """Gives each request one answer. `feed` passes an input to a supervisor."""

    def __init__(
        self, reactor: Reactor, feed: Callable[[RunningSupervisor, e.Input], None]
    ) -> None:
        self._reactor = reactor
        self._feed = feed
        self._open: dict[Hashable, tuple[Any, Respond]] = {}
        self._query_timers: dict[Hashable, Timer] = {}
        self._count = 0

    def __len__(self) -> int:
        return len(self._open)

    def send(
        self, supervisor: RunningSupervisor, request: Any, respond: Respond, *, pid_alive: bool
    ) -> None:
        """Sends a request. A query is answered after a while, even by a busy supervisor."""
        self._count += 1
        # Register the request before `feed`, since an idle machine replies at once.
        self._open[self._count] = request, respond
        call = e.Call(self._count, request, pid_alive=pid_alive)
        self._feed(supervisor, call)
        if isinstance(request, SupervisorQuery) and call.request_id in self._open:
            seconds = QUERY_WAIT_SECONDS
            if isinstance(request, GetChildSpec):
                child = supervisor._machine.entry(request.id)
                if child is not None and child.pid:
                    seconds = SPEC_WAIT_SECONDS
            self._query_timers[call.request_id] = self._reactor.after(
                seconds, lambda: self._feed(supervisor, e.Overdue(call))
            )

    def take(self, request_id: Hashable) -> tuple[Any, Respond]:
        """Returns a request that has been answered, and where to send the reply."""
        if (timer := self._query_timers.pop(request_id, None)) is not None:
            timer.cancel()
        return self._open.pop(request_id)

    def fail_all(self, failure: Failure) -> None:
        """Answers the requests of supervisors that no longer exist."""
        # Take all of them first, since a reply may lead to a new request.
        for _, respond in [*map(self.take, [*self._open])]:
            with contained():
                respond(failure)


def reply_to(request: Any, result: e.Result, supervisor: RunningSupervisor) -> Any:
    """The reply that the request declares, or a `Failure`."""
    if isinstance(result, e.RequestError):
        if result.word in ("noproc", "overloaded"):
            return Failure(result.word, f"the supervisor {supervisor.path}")
        detail = result.detail
        if not detail and result.reason is not None:
            detail = str(result.reason)
        return Failure("supervisor", f"{result.word}: {detail}" if detail else result.word)
    os_pids = {process.pid: process.os_pid for process in supervisor._processes.values()}
    if isinstance(result, tuple):
        is_settled = isinstance(request, WhichChildren) and request.is_settled
        return [
            ChildInfo(
                entry.id,
                state=entry.state,
                type=entry.type,
                process=None if is_settled and entry.has_successor else entry.pid,
                pid=os_pids.get(entry.pid or ""),
            )
            for entry in result
        ]
    if not isinstance(result, e.Ok):
        return result
    match request:
        case StartChild(child):
            name = child.id
        case StartDynamic(label):
            name = label
        case RestartChild(id) | e.ReplaceChild(id):
            name = id
        case _:
            return None
    state: Literal["running", "undefined"] = "undefined" if result.ignored else "running"
    # `<creation.s7@node>` is a supervisor, `<creation.7@node>` is a process.
    pid = result.pid or ""
    is_supervisor = pid.rpartition("@")[0].rpartition(".")[2].startswith("s")
    kind: Literal["worker", "supervisor"] = "supervisor" if is_supervisor else "worker"
    return ChildInfo(name, state=state, type=kind, process=result.pid, pid=os_pids.get(pid))
