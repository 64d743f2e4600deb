"""The base of all kinds of update: their course, and the replacement of one process.

The supervisor's state machine does the stop, the start and the trial of one child (`ReplaceChild`).
An update decides which child is next, and what follows a failure.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable, Generator, Sequence
from typing import Any, TypeVar

from msgspec.structs import replace

from otp.core.frames import Failure
from otp.core.requests import ChildInfo, ChildNews, Phase, StopChild, UpdateInfo, UpdateState
from otp.core.tree import UpdateConfig, WireChild
from otp.spec.diff import (
    Path,
    is_awaited,
    is_job,
    overlap,
)
from otp.spec.replicas import is_replica_group
from otp.supervisor import events as e
from otp.supervisor.spawner import ChildProcess, ProcessState, Spawner
from otp.supervisor.started_with import previous_version, what_changed
from otp.supervisor.supervisor import Respond, RunningSupervisor, SupervisorRunner

T = TypeVar("T")
Steps = Generator[Callable[[Respond], object], Any, T]
"""Yields functions that begin something, and gets what they pass to their argument at its end."""

STABLE_SECONDS = 1.0
"""The default of `stable_for`."""
ROLLBACK_TRIAL_SECONDS_MAX = 5.0
"""The longest trial of a previous version. It has run before, and somebody waits for the error."""
TRIALS_MAX = 3
"""How often a trial begins again because the child has restarted with its siblings."""
TURN_SECONDS_MAX = 600.0
"""How long it then waits until the siblings before the child are ready."""
LOOK_SECONDS = 0.05
"""The time between two looks at what sends no event, such as these siblings."""


class Ended(Exception):
    """The update ends early, for this reason."""

    def __init__(self, problem: str, state: UpdateState = "failed") -> None:
        super().__init__(problem)
        self.state = state


class RolledBack(Ended):
    """A new process has failed, and the previous version runs."""


def options_of(spec: e.ChildTree, supervisor: RunningSupervisor | None) -> UpdateConfig:
    """Returns the `update` of a child. Its supervisors, then the defaults, give what is missing."""
    configs = [spec.update]
    while supervisor is not None:
        configs.append(supervisor.spec.update)
        supervisor = supervisor.parent
    has_socket = isinstance(spec, WireChild) and bool(spec.socket)
    configs.append(UpdateConfig("start_first" if has_socket else "stop_first", STABLE_SECONDS, 0.0))
    own = UpdateConfig(
        *(
            next(value for one in configs if (value := getattr(one, name, None)) is not None)
            for name in UpdateConfig.__struct_fields__
        )
    )
    # A worker has run its `__init__`, a job ends soon, and neither can run twice.
    if isinstance(spec, WireChild) and (spec.kind != "program" or _runs_to_its_end(spec)):
        return replace(own, order="stop_first", stable_for=0.0)
    return own if isinstance(spec, WireChild) else replace(own, order="stop_first")


def _runs_to_its_end(spec: WireChild) -> bool:
    """A program with `restart: never` that starts by itself may be a server, too."""
    return is_awaited(spec) or (is_job(spec) and not spec.autostart)


def _is_recurring(supervisor: RunningSupervisor, id: str) -> bool:
    """Whether a child is known to exit when its work is done, and to be started again."""
    if is_replica_group(supervisor.spec):  # this replica may still be busy with its first run
        return bool(supervisor.recurring)
    return id in supervisor.recurring


class Update:
    """One update of the children at `paths`. `changed` is called whenever `info` has changed.

    Each kind has a method `steps`, whose result is the `course` of the update.
    """

    def __init__(
        self,
        id: str,
        paths: Sequence[Path],
        pause: float | None,
        spawner: Spawner,
        supervisors: SupervisorRunner,
        changed: Callable[[Update], None],
    ) -> None:
        self.paths, self._pause, self._changed = paths, pause, changed
        self._reactor, self._spawner, self._supervisors = supervisors.reactor, spawner, supervisors
        self.info = UpdateInfo(id, tuple(map(self._shown, paths)), "waiting", len(paths))
        self.news: list[ChildNews] = []
        self.course: Steps[None]
        self._answers: deque[Any] = deque()
        self._busy = False
        self._cancelled = ""  # by what
        self._stopped: list[Path] = []  # by a person, meanwhile: nothing starts there
        self._pause_due = 0.0  # before the next child
        self._look_again: Callable[[], None] | None = None

    # ------------------------------------------------------------ from outside

    def begin(self) -> None:
        """Take the first step."""
        self._set(state="running")
        self._continue(None)

    def cancel(self, by: str, stopped: Path | None = None) -> None:
        """End after the current process. A request stops the child at the path `stopped`."""
        self._cancelled = self._cancelled or by
        self._stopped += [] if stopped is None else [stopped]
        if self.info.state == "waiting":
            self._set(state="cancelled", problem=f"cancelled by {by}")
        elif self._look_again is not None:
            self._look_again()

    def _continue(self, answer: Any) -> None:
        # An answer may arrive while its request is being sent: handle it after that.
        self._answers.append(answer)
        if self._busy:
            return
        self._busy = True
        while self._answers:
            try:
                begin = self.course.send(self._answers.popleft())
            except StopIteration:
                self._set(state="done", child="", phase="")
            except Ended as ended:
                self._set(state=ended.state, problem=str(ended), phase="")
            else:
                begin(self._continue)
        self._busy = False

    # ------------------------------------------------------------ one child

    def _replace(
        self,
        path: Path,
        spec: e.ChildTree | None = None,
        *,
        on_trial: bool = False,
        why: str = "",
        then: Steps[None] | None = None,
        run: WireChild | None = None,
        stopped: bool = False,
        old: ChildProcess | None = None,
    ) -> Steps[None]:
        """Give a child a new process, perhaps with a new `spec`. Roll back if that fails.

        The steps `then` follow the trial. `run` is the spec for this one start. `stopped`: this
        update has stopped the child already, and `old` was its process.
        """
        id, current = path[-1], self._spec(path)
        supervisor = self._find(path[:-1])
        assert supervisor is not None, "it has the spec"
        options, entry = options_of(spec or current, supervisor), supervisor.machine.entry(id)
        ran = entry is not None and entry.state != "undefined"
        old = old or self._process(path)
        start_first = options.order == "start_first" and old is not None and serves(old)
        # Another address may have the same port, or the old process may have bound it itself.
        start_first &= getattr(spec or current, "socket", "") == getattr(current, "socket", "")
        has_trial = isinstance(spec or current, WireChild) and (on_trial or start_first)
        seconds = (options.stable_for or 0.0) if has_trial else 0.0
        # After a reload, what ran must run again. A restart goes back only to something else.
        can_roll_back = ran if spec is not None else run is None and self._differs(old, current)
        if_failed: e.IfFailed = "again" if can_roll_back else "fail" if spec is None else "stay"
        # An early exit is the end of a job. It is a fault if a server ran before.
        is_once = is_job(spec or current) and not start_first
        may_finish = (spec or current).restart != "permanent" and (is_once or not ran)
        may_finish |= not start_first and _is_recurring(supervisor, id)
        request = e.ReplaceChild(id, spec, run, start_first, seconds, if_failed, may_finish)

        def begin() -> None:
            self._enter(path, "on trial" if seconds else "starting", seconds, waits=True)

        def has_stopped(answer: Any) -> None:
            if ran and not isinstance(answer, Failure):
                self._tell(path, "stopped")
            begin()

        self._check_wanted(path)
        if start_first or stopped:
            begin()
        else:  # without waiting for the answer, so that no other request comes between the two
            self._enter(path, "stopping", _shutdown_seconds(current))
            self._supervisors.request(supervisor.pid, StopChild(id, returns=True), has_stopped)
        answer = yield from self._try(path, request, why)
        if spec is not None and ran and not isinstance(answer, Failure):
            answer = yield from self._unless_delayed(path, answer)
            if isinstance(answer, Failure):  # the machine has taken the new spec already
                yield from self._resume(path, old, f"did not start: {start_error(answer)}", current)
        if isinstance(answer, Failure):
            yield from self._roll_back(path, request, old, answer)
        if spec is not None and answer.process:
            supervisor.recurring.discard(id)  # the new version may be a server
        if then is not None:
            yield from then
        if start_first:
            self._enter(path, "stopping the old one", _shutdown_seconds(current))
            yield from self._ask(path, e.AwaitStop(id))
        self._check_stopped(path)
        self._pause_due = options.pause or 0.0

    def _differs(self, old: ChildProcess | None, spec: e.ChildTree) -> bool:
        if old is None or not isinstance(spec, WireChild) or _runs_to_its_end(spec):
            return False
        new = self._supervisors.next_spec(spec, old.address)
        return old.has_started and bool(what_changed(old, new))

    def _unless_delayed(self, path: Path, answer: Any) -> Steps[Any]:
        """Returns the answer to a start, or a `Failure` if a replica did not start.

        With `give_up: wait`, their supervisor counts as started, and retries. It is stopped here.
        """
        if isinstance(answer, Failure) or (inner := self._find(path)) is None:
            return answer
        reasons = [
            why
            for id, why in inner.last_exit.items()
            if (slot := inner.machine.upcoming(id)) is not None and slot.last_start_failed
        ]
        if not (reasons and is_replica_group(inner.spec)):
            return answer
        yield from self._stop(path, returns=True)
        return Failure("supervisor", f"start_failed: {reasons[0]}")

    def _try(self, path: Path, request: e.ReplaceChild, why: str = "") -> Steps[Any]:
        """Returns the child after its trial, or the `Failure` of its start."""
        answer = yield from self._ask_in_turn(path, request)
        if isinstance(answer, ChildInfo):
            self._tell(path, "started" if answer.process else "finished", answer.pid, why)
        if isinstance(answer, ChildInfo) or error_word(answer) == "start_failed":
            return answer
        self._check_wanted(path)
        shown = self._shown(path)
        if error_word(answer) in ("interrupted", "waiting"):
            yield from self._ask(path, e.StartAfter("", path[-1:]))  # its supervisor starts it
            self._check_cancelled()
        if error_word(answer) == "cancelled":
            raise Ended(f"cancelled: {shown} was stopped", "cancelled")
        texts = {
            "interrupted": (
                f"{shown} keeps being restarted along with its siblings; see `otp events`"
            ),
            "waiting": f"{shown} is waiting for an earlier child and will start without a trial",
            "not_found": f"{shown} no longer exists",
            "disconnected": "the tree was stopped or restarted in the meantime; try again",
            "noproc": (
                f"the supervisor of {shown} was stopped or restarted in the meantime; try again"
            ),
        }
        raise Ended(texts.get(error_word(answer)) or f"{shown}: {answer.text}")

    def _ask_in_turn(self, path: Path, request: e.ReplaceChild) -> Steps[Any]:
        """Repeat the request while the child restarts with its siblings. Returns the answer."""
        info, interruptions, deadline = self.info, 0, math.inf
        while True:
            self._check_wanted(path)
            answer = yield from self._ask(path, request)
            word = error_word(answer) if isinstance(answer, Failure) else ""
            interruptions += word == "interrupted"
            is_late = word == "waiting" and (self._cancelled or self._reactor.now() > deadline)
            if word not in ("interrupted", "waiting") or is_late or interruptions > TRIALS_MAX:
                return answer
            if self.info.phase != "waiting":
                info, deadline = self.info, self._reactor.now() + TURN_SECONDS_MAX
                self._enter(path, "waiting")
            yield from self._sleep(LOOK_SECONDS)
            supervisor = self._find(path[:-1])
            if supervisor is None or not supervisor.machine.must_wait(path[-1]):
                self._enter(path, info.phase, info.seconds, waits=info.phase == "on trial")

    def _roll_back(
        self, path: Path, tried: e.ReplaceChild, old: ChildProcess | None, failure: Failure
    ) -> Steps[None]:
        """Start the previous version after a failed trial, if there is one. Ends the update."""
        shown = self._shown(path)
        problem = f"did not start: {start_error(failure)}"
        if tried.start_first and self._process(path) is not None:
            raise RolledBack(f"{shown} {problem}; its previous version is still running")
        if tried.if_failed == "fail":
            raise Ended(self._with_logs(path, problem))
        if tried.if_failed == "stay":
            raise Ended(f"{shown} {problem}; it stays stopped, with its old spec")
        yield from self._resume(path, old, problem)

    def _resume(
        self, path: Path, old: ChildProcess | None, problem: str, spec: e.ChildTree | None = None
    ) -> Steps[None]:
        """Start the previous version, which has a trial, too. Ends the update."""
        id = path[-1]
        shown = self._shown(path)
        previous = spec or self._spec(path)
        supervisor = self._find(path[:-1])
        seconds = 0.0
        if isinstance(previous, WireChild):
            stable_for = options_of(previous, supervisor).stable_for or 0.0
            seconds = min(stable_for, ROLLBACK_TRIAL_SECONDS_MAX)
        may_finish = previous.restart != "permanent"
        may_finish |= supervisor is not None and _is_recurring(supervisor, id)
        self._enter(path, "rolling back", seconds, waits=True)
        run = None if old is None else previous_version(old)
        request = e.ReplaceChild(id, spec, run, False, seconds, "resume", may_finish)
        answer = yield from self._try(path, request)
        if isinstance(answer, Failure):
            text = "its previous version did not start either, and will keep being retried"
            raise Ended(f"{shown} {problem}; {text}: {start_error(answer)}")
        raise RolledBack(f"{shown} {problem}; its previous version is running again")

    def _stop(self, path: Path, *, returns: bool = False) -> Steps[None]:
        spec = (supervisor := self._find(path[:-1])) and supervisor.machine.spec_of(path[-1])
        self._enter(path, "stopping", _shutdown_seconds(spec) if spec else 0.0)
        answer = yield from self._ask(path, StopChild(path[-1], returns))
        if not isinstance(answer, Failure):
            self._tell(path, "stopped")
        elif error_word(answer) not in ("not_found", "noproc"):
            raise Ended(f"cannot stop {self._shown(path)}: {answer.text}")

    # ------------------------------------------------------------ waiting, and ending early

    def _ask(self, child: Path, request: Any) -> Steps[Any]:
        """Returns the answer of the child's supervisor."""
        if (supervisor := self._find(child[:-1])) is None:
            return Failure("noproc", self._shown(child[:-1]))
        return (yield lambda resume: self._supervisors.request(supervisor.pid, request, resume))

    def _sleep(self, seconds: float, is_over: Callable[[], object] = bool) -> Steps[None]:
        """Wait for this time, or until `is_over` after the update was cancelled."""

        def begin(resume: Respond) -> None:
            def wake() -> None:
                timer.cancel()
                self._look_again = None
                resume(None)

            timer = self._reactor.after(seconds, wake)
            self._look_again = lambda: wake() if is_over() else None

        if seconds and not is_over():
            yield begin

    def _between_children(self) -> Steps[None]:
        """Make the pause after the last child. Here a cancelled update ends."""
        seconds = self._pause_due if self._pause is None else self._pause
        self._pause_due = 0.0
        if seconds and any(news.state != "stopped" for news in self.news):
            waited = self.info.waited + seconds
            self._set(phase="pausing", since=time.time(), seconds=seconds, waited=waited)
            yield from self._sleep(seconds, lambda: self._cancelled)
        self._check_cancelled()

    def _check_cancelled(self) -> None:
        if self._cancelled:
            raise Ended(f"cancelled by {self._cancelled}", "cancelled")

    def _is_stopped(self, path: Path) -> bool:
        return any(path[: len(stopped)] == stopped for stopped in self._stopped)

    def _check_stopped(self, path: Path) -> None:
        if any(overlap(path, stopped) for stopped in self._stopped):
            self._check_cancelled()

    def _check_wanted(self, path: Path) -> None:
        """End the update if a request has stopped this child, or the tree stops."""
        if self._is_stopped(path):
            self._check_cancelled()
        if (root := self._find(())) is not None and root.machine.stopping:
            raise Ended("cancelled: the node is stopping", "cancelled")

    # ------------------------------------------------------------ what runs, and what is told

    def _find(self, path: Path) -> RunningSupervisor | None:
        return self._supervisors.at("/".join(path))

    def _spec(self, path: Path) -> e.ChildTree:
        supervisor = self._find(path[:-1])
        spec = None if supervisor is None else supervisor.machine.spec_of(path[-1])
        if spec is not None:
            return spec
        self._check_wanted(path)
        if supervisor is None:
            raise Ended(f"the supervisor of {self._shown(path)} is not running; start it first")
        raise Ended(f"{self._shown(path)} no longer exists")

    def _process(self, path: Path) -> ChildProcess | None:
        supervisor = self._find(path[:-1])
        entry = supervisor and supervisor.machine.entry(path[-1])
        return supervisor.processes.get(entry.key) if supervisor and entry else None

    def _shown(self, path: Path) -> str:
        return "/".join((self._supervisors.tree.id, *path))

    def _with_logs(self, path: Path, problem: str) -> str:
        is_last = self.info.done + 1 >= self.info.changes
        rest = "" if is_last else "; the others were not restarted"
        return f"{self._shown(path)} {problem}{rest}; see `otp logs {self._shown(path)}`"

    def _enter(self, path: Path, phase: Phase, seconds: float = 0.0, waits: bool = False) -> None:
        """`waits`: these seconds pass in any case, so they count towards no timeout."""
        waited = self.info.waited + (seconds if waits else 0.0)
        child = self._shown(path)
        self._set(child=child, phase=phase, since=time.time(), seconds=seconds, waited=waited)

    def _tell(self, path: Path, state: Any, pid: int | None = None, why: str = "") -> None:
        self.news.append(ChildNews(self._shown(path), state, pid, why))
        self._set()

    def _set(self, **fields: Any) -> None:
        if not self.info.has_ended:
            self.info = replace(self.info, version=self.info.version + 1, **fields)
            self._changed(self)


def serves(process: ChildProcess) -> bool:
    return process.state is ProcessState.STARTED and process.wait_status is None


def _shutdown_seconds(spec: e.ChildTree) -> float:
    return 0.0 if isinstance(spec.shutdown, str) else float(spec.shutdown)


def is_crash(last_exit: str) -> bool:
    return last_exit.partition(":")[0] in ("crash", "killed")


def error_word(failure: Failure) -> str:
    """OTP's word for the error."""
    return failure.text.partition(":")[0] if failure.kind == "supervisor" else failure.kind


def start_error(failure: Failure) -> str:
    return failure.text.removeprefix("start_failed: ")
