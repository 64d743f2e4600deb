"""Coroutines for the node's event loop, so that an update reads as sequential code.

The node uses callbacks, not asyncio. `yield from` plays the role of `await`: wherever it appears,
processes may exit and requests may arrive, so earlier lookups in the tree may be out of date.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Sequence
from typing import Any, TypeVar

from otp.core.loop.containment import contained, converted, critical
from otp.core.requests import (
    UpdateState,
)
from otp.supervisor.calls import Respond

T = TypeVar("T")
Steps = Generator[Callable[[Respond], object], Any, T]
"""Yields a function that takes a callback, then resumes with the callback's value.

If that value is an `UpdateAborted`, it is raised."""


class UpdateAborted(Exception):
    """Ends an update that has failed or was cancelled. The user sees the message.

    It says what has failed, then how things stand (`outcome`), then what to do (`advice`). A
    terminal shows these parts apart. `problem` may be an earlier error, to which this one adds.
    """

    def __init__(
        self,
        problem: str | UpdateAborted,
        state: UpdateState = "failed",
        *,
        outcome: str = "",
        advice: str = "",
    ) -> None:
        super().__init__("; ".join(filter(None, (str(problem), outcome, advice))))
        self.state = state
        self.cause = str(problem)
        self.outcome: tuple[str, ...] = (outcome,) if outcome else ()
        self.advice: tuple[str, ...] = (advice,) if advice else ()
        if isinstance(problem, UpdateAborted):
            self.cause = problem.cause
            self.outcome = problem.outcome + self.outcome
            self.advice = problem.advice + self.advice


class RolledBack(UpdateAborted):
    """Ends an update whose new process has failed, while the previous version is running."""


class SupervisorGone(UpdateAborted):
    """Ends a step because the child's supervisor is stopping or has exited. It may come back."""


class Interrupted(UpdateAborted):
    """Stands for an unexpected exception, which may have come at any point of a step."""


def aborting() -> converted:
    """Turns an unexpected exception into `UpdateAborted`, so that the update is undone as usual.

    It surrounds the body of each `try` that handles `UpdateAborted`. A test checks that.
    """
    return converted(Interrupted, UpdateAborted)


Finished = Callable[[UpdateAborted | None], None]


class Driver:
    """Runs the coroutines of one update, one step at a time.

    It contains their exceptions, but not its own: a lost coroutine would hold messages for ever.
    """

    def __init__(self) -> None:
        self._ready: deque[tuple[Steps[None], Finished, Any]] = deque()
        self._is_running = False

    def start(self, steps: Steps[None], finished: Finished) -> None:
        """Starts a coroutine. `finished` gets the error that ended it, or None."""
        self._resume(steps, finished, answer=None)

    def gather(self, coroutines: Sequence[Steps[None]]) -> Steps[None]:
        """Runs coroutines concurrently. Waits for all of them, then raises the first error."""
        results: list[UpdateAborted | None] = []

        def start_all(resume: Respond) -> None:
            def finished(error: UpdateAborted | None) -> None:
                results.append(error)
                if len(results) == len(coroutines):
                    resume(None)

            for steps in coroutines:
                self.start(steps, finished)

        if coroutines:
            yield start_all
        for error in results:
            if error is not None:
                raise error

    @critical
    def _resume(self, steps: Steps[None], finished: Finished, answer: Any) -> None:
        # An answer may arrive while its request is being sent. Queueing it keeps the stack flat.
        self._ready.append((steps, finished, answer))
        if self._is_running:
            return
        self._is_running = True
        while self._ready:
            self._step(*self._ready.popleft())
        self._is_running = False

    def _step(self, steps: Steps[None], finished: Finished, answer: Any) -> None:
        is_waiting = True

        @critical
        def resume(answer: Any) -> None:
            nonlocal is_waiting
            if is_waiting:  # after a failure of `begin`, its request may still be answered
                is_waiting = False
                self._resume(steps, finished, answer)

        try:
            with converted(UpdateAborted, StopIteration):
                is_error = isinstance(answer, UpdateAborted)
                begin = steps.throw(answer) if is_error else steps.send(answer)
        except StopIteration:
            finished(None)
        except UpdateAborted as error:
            finished(error)
        else:
            with contained(lambda problem: resume(Interrupted(problem))):
                begin(resume)
