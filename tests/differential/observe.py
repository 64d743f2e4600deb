"""Calls an object or a handle in the same way, and records all that the caller can see."""

from __future__ import annotations

import inspect
import time
import traceback
from collections.abc import AsyncGenerator, Callable, Generator
from dataclasses import dataclass
from typing import Any, NamedTuple

import otp
from tests.differential.cases import Case
from tests.differential.parts import set_context, show

WAIT_SECONDS = 30
READINGS = {
    "all": ("next", "next", "next"),
    "close": ("next", "close", "next"),
    "send": ("next", "send", "next", "next"),
    "throw": ("next", "throw", "next"),
}


class Outcome(NamedTuple):
    """The result of a call, or of one step of a stream."""

    kind: str
    text: str = ""
    detail: str = ""


UNFINISHED = Outcome("a generator or coroutine that was not started")


@dataclass
class Observation:
    outcomes: list[Outcome]
    log: list[str]
    context: tuple[str, int] | None
    """The context that the next call sees."""


def _is_dispatch_bug(error: BaseException) -> bool:
    """Without a positional argument, older `singledispatchmethod`s raise the wrong exception."""
    if not isinstance(error, IndexError):
        return False
    # The text also has the actor's frames, which arrive as a note.
    return "dispatch(args[0].__class__)" in "".join(traceback.format_exception(error))


def raised(error: BaseException) -> Outcome:
    if _is_dispatch_bug(error):
        error = TypeError()
    name = type(error).__name__
    if isinstance(error, TypeError | RuntimeError | otp.Undecodable):
        return Outcome("error", name)  # Python and otp each have their own wording
    fields = {key: value for key, value in sorted(vars(error).items()) if key[0] != "_"}
    return Outcome("error", name, f"{error} {error.args} {fields} from {error.__cause__!r}")


async def observe(case: Case, call: Callable[[Any], Any], subject: Any) -> Observation:
    if case.context_setter == "call":
        await _awaited(subject.change_context())
    elif case.context_setter == "caller":
        set_context("caller")
    outcomes = await _outcomes(case, call, subject)
    try:
        log = await _final_log(subject)
        context = await _awaited(subject.read_context())
    except otp.OtpError as error:
        return Observation(outcomes, [f"the actor no longer answers: {error}"], None)
    if "entered" not in log:
        log = []  # a handle may detect wrong arguments before a decorator sees them
    return Observation(outcomes, log, context)


async def _outcomes(case: Case, call: Callable[[Any], Any], subject: Any) -> list[Outcome]:
    try:
        result = call(subject)
        if case.reading == "not awaited":
            result.close()
            return [UNFINISHED]
        result = await _awaited(result)
    except Exception as error:
        return [raised(error)]
    if not isinstance(result, Generator | AsyncGenerator):
        return [Outcome("result", show(result))]
    if case.reading == "not read":
        return [UNFINISHED]
    first, *others = READINGS[case.reading]
    outcomes = [await _step(result, first)]
    if outcomes[0].kind == "item":  # an error at the first read counts as an error of the call
        outcomes += [await _step(result, step) for step in others]
    return outcomes


async def _step(stream: Any, step: str) -> Outcome:
    name, *args = {
        "next": ("send", None),
        "send": ("send", 9),
        "throw": ("throw", ZeroDivisionError()),
        "close": ("close",),
    }[step]
    is_async = isinstance(stream, AsyncGenerator)
    try:
        item = await _awaited(getattr(stream, f"a{name}" if is_async else name)(*args))
    except Exception as error:
        if isinstance(error, StopAsyncIteration if is_async else StopIteration):
            return Outcome("end", str(error))
        return raised(error)
    return Outcome("closed") if step == "close" else Outcome("item", show(item))


async def _final_log(subject: Any) -> list[str]:
    """Waits for the generator's `finally` block, since closing a stream does not."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        log = await _awaited(subject.read_log())
        if "opened" not in log or "closed" in log or time.monotonic() > deadline:
            return log


async def _awaited(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value
