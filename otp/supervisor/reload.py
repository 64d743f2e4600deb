"""Applies a new tree to a running one (`otp reload`).

The changes are made one by one, with the same requests that programs can send. After each change,
the declared tree matches the running one. If a start fails, the reload stops there: finished
changes stay, and the failed child runs again with its old spec. `otp diff` then shows the remaining
changes, and the next reload continues with them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator
from typing import Any

from otp.core.frames import Failure
from otp.core.requests import Reloaded, RestartChild, TerminateChild
from otp.core.tree import WireSupervisor
from otp.spec.diff import Add, AnyChange, Path, Remove, Replace, apply, plan, spec_at
from otp.spec.replicas import expanded
from otp.supervisor.events import Amend, ChildEntry, ResumeChild
from otp.supervisor.supervisor import SupervisorRunner

Answer = Any
"""A supervisor's reply, or a `Failure`."""
Steps = Generator[tuple[Path, Any], Answer, None]
"""Yields (supervisor, request) and gets the answer."""


class _Failed(Exception):
    """A change failed, for this reason."""


class Reloading:
    """One reload. `finished` is called once, with the number of changes that were made.

    Raises ValueError if the new tree cannot replace the old one without a restart of the node.
    """

    def __init__(
        self,
        supervisors: SupervisorRunner,
        new: WireSupervisor,
        finished: Callable[[Reloaded], None],
    ) -> None:
        self._supervisors, self._finished = supervisors, finished
        tree = expanded(supervisors.tree)  # members of replica groups change one by one
        self._changes = plan(tree, new)
        supervisors.tree = tree
        self._done = 0
        self._steps = self._run()
        self._answers: deque[Answer] = deque()
        self._busy = False

    def begin(self) -> None:
        """Make the first change."""
        self._continue(None)

    def _continue(self, answer: Answer) -> None:
        # An answer may arrive while its request is being sent: handle it after that.
        self._answers.append(answer)
        if self._busy:
            return
        self._busy = True
        while self._answers:
            try:
                path, request = self._steps.send(self._answers.popleft())
            except StopIteration:
                self._finish("")
            except _Failed as error:
                self._finish(str(error))
            else:
                self._supervisors.request("/".join(path) or "/", request, self._continue)
        self._busy = False

    def _finish(self, problem: str) -> None:
        self._finished(Reloaded(len(self._changes), self._done, problem))

    # ------------------------------------------------------------ the changes

    def _run(self) -> Steps:
        for change in self._changes:
            yield from self._apply(change)
            self._done += 1

    def _apply(self, change: AnyChange) -> Steps:
        after = apply(self._supervisors.tree, change)
        match change:
            case Remove(path, id):
                yield from self._stop(path, id)
                yield from self._declare(path, after)
            case Add(path, _, spec) | Replace(path, spec):
                entry = self._entry(path, spec.id)
                if isinstance(change, Replace) and entry is not None and entry.waits:
                    yield from self._declare(path, after)  # it starts when one before it is ready
                    return
                was_running = entry is not None and entry.state != "undefined"
                yield from self._stop(path, spec.id, for_restart=was_running)
                if not (spec.autostart or was_running):
                    yield from self._declare(path, after, fresh=spec.id)
                    return
                yield from self._start(path, spec.id, after, was_running=was_running)
            case _:
                yield from self._declare(change.supervisor, after)

    def _stop(self, path: Path, id: str, *, for_restart: bool = False) -> Steps:
        answer = yield path, TerminateChild(id, for_restart)
        if isinstance(answer, Failure) and _word(answer) not in ("not_found", "noproc"):
            raise _Failed(f"cannot stop {self._shown(path, id)}: {answer.text}")

    def _entry(self, path: Path, id: str) -> ChildEntry | None:
        supervisor = self._supervisors.find("/".join(path) or "/")
        entries = supervisor.machine.entries() if supervisor is not None else ()
        return next((entry for entry in entries if entry.id == id), None)

    def _start(self, path: Path, id: str, after: WireSupervisor, *, was_running: bool) -> Steps:
        before = self._supervisors.tree
        yield from self._declare(path, after, fresh=id)
        answer = yield path, RestartChild(id)
        if not isinstance(answer, Failure) or _word(answer) == "noproc":
            return
        self._supervisors.tree = before  # also if the supervisor has exited in the meantime
        was_declared = any(child.id == id for child in spec_at(before, path).children)
        yield from self._declare(path, before, fresh=id if was_declared else "")
        outcome = "it was removed again"
        if was_declared:
            outcome = "it stays stopped, with its old spec"
        if was_declared and was_running:
            again = yield path, ResumeChild(id)
            outcome = "its previous version runs again"
            if isinstance(again, Failure):
                text = "its previous version did not start either, and is tried again and again"
                outcome = f"{text}: {_start_error(again)}"
        raise _Failed(f"{self._shown(path, id)} did not start: {_start_error(answer)}; {outcome}")

    def _declare(self, path: Path, tree: WireSupervisor, fresh: str = "") -> Steps:
        """Give the new specs to the supervisor at the path and to all above it.

        `fresh` is the id of a child that is started next, which needs an entry (see `Amend`).
        """
        for length in range(len(path), -1, -1):
            here = path[:length]
            spec = spec_at(tree, here)
            answer = yield here, Amend(spec, (fresh,) if fresh and here == path else ())
            if isinstance(answer, Failure) and not here and _word(answer) == "noproc":
                raise _Failed("the tree was stopped or restarted in the meantime; try again")
            if isinstance(answer, Failure) and _word(answer) != "noproc":
                raise _Failed(f"{self._shown(here)} refuses its new spec: {answer.text}")
            supervisor = self._supervisors.find("/".join(here) or "/")
            if supervisor is not None:
                supervisor.spec = spec
        self._supervisors.tree = tree

    def _shown(self, path: Path, *id: str) -> str:
        return "/".join((self._supervisors.tree.id, *path, *id))


def _word(failure: Failure) -> str:
    """OTP's word for the error."""
    return failure.text.partition(":")[0] if failure.kind == "supervisor" else failure.kind


def _start_error(failure: Failure) -> str:
    return failure.text.removeprefix("start_failed: ")
