"""The table "Differences from a direct call" of docs/otp/actor-reference.md, as code.

A rule does not excuse a case. It predicts the handle's behaviour, so the rest of the case is still
compared, and a row that is no longer true fails as well.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from tests.differential.cases import ODD_VALUES, TYPED_VALUES, Case
from tests.differential.observe import UNFINISHED, Observation, Outcome, raised
from tests.differential.parts import PRECISIONS

TYPE_ERROR = raised(TypeError())
UNDECODABLE = Outcome("error", "Undecodable")

WITHOUT_RULE = {
    "a decorator that checks `kwargs` and only forwards `args`": "see test_keyword_uses.py",
    "exceptions": "the generated ones have only plain details, which must all arrive",
    "blocking or awaiting": "`observe` awaits whatever is awaitable",
    "the start of a stream": "`observe` takes the call and the first read as one step",
    "attributes, properties, hooks, names that begin with `_`": "not generated",
    "a decorator that passes an `async def` to `asyncio.run`": "not generated",
    "`sys.exit` or `otp.Stop` in a method": "not generated",
}
"""The other rows of the table, each with the reason why it needs no rule."""


@dataclass(frozen=True)
class Rule:
    subject: str
    """The first cell of the row."""
    applies: Callable[[Case], bool]
    like: dict[str, str] = field(default_factory=dict)
    """The handle behaves like a direct call with these choices."""
    adjust: Callable[[Case, Observation], None] | None = None
    """Turns the observation of the direct call into the expected one."""
    tolerates: Callable[[Case, Observation, Observation], bool] | None = None
    """Where the guide says "may": whether the second observation can stand for the first."""


def _restore_context(case: Case, seen: Observation) -> None:
    seen.context = ("init", PRECISIONS["init"])


def _discard_return_value(case: Case, seen: Observation) -> None:
    seen.outcomes = [Outcome("end") if one.kind == "end" else one for one in seen.outcomes]


def _repeat_error(case: Case, seen: Observation) -> None:
    for index in range(1, len(seen.outcomes)):
        if seen.outcomes[index - 1].kind == "error":
            seen.outcomes[index] = seen.outcomes[index - 1]


def _refuse_send(case: Case, seen: Observation) -> None:
    if seen.outcomes[0].kind == "item":
        seen.outcomes.insert(1, TYPE_ERROR)


def _throw_in_caller(case: Case, seen: Observation) -> None:
    if seen.outcomes[0].kind == "item":
        seen.outcomes[1] = raised(ZeroDivisionError())


def _refuse_unfinished(case: Case, seen: Observation) -> None:
    if seen.outcomes == [UNFINISHED]:
        seen.outcomes = [TYPE_ERROR if case.pickles else UNDECODABLE]


def _roll_back(case: Case, seen: Observation) -> None:
    if seen.outcomes[0].kind == "error":
        seen.log = []


def _hides_coroutine(case: Case) -> bool:
    return case.is_async and case.body != "yields" and not case.has_event_loop


def _is_refused(case: Case, expected: Observation, actual: Observation) -> bool:
    has_annotation = case.is_annotated and case.decorator != "lacks_wraps"
    may_refuse = (
        case.value in ODD_VALUES
        or (case.value in TYPED_VALUES and not has_annotation)
        # In these calls, it is unclear which annotation belongs to which argument.
        or (bool(case.decorator) and expected.outcomes == [TYPE_ERROR])
    )
    return may_refuse and actual.outcomes == [UNDECODABLE] and actual.log == []


def _is_runtime_error(case: Case, expected: Observation, actual: Observation) -> bool:
    outcomes = [
        raised(RuntimeError()) if o.text.startswith("Stop") else o for o in expected.outcomes
    ]
    return replace(expected, outcomes=outcomes) == actual


_CONTEXT = "context that a stream sets, or a call to an actor with an `async def`"

RULES = (
    Rule("arguments and results", lambda case: not case.pickles, tolerates=_is_refused),
    Rule(
        "a method that raises `StopIteration` or `StopAsyncIteration`",
        lambda case: case.streams or case.has_event_loop or case.handle == "asyncio",
        tolerates=_is_runtime_error,
    ),
    Rule(
        "an exception in a durable actor", lambda case: case.route == "durable", adjust=_roll_back
    ),
    Rule(
        "the caller's context variables and `decimal` context",
        lambda case: case.context_setter == "caller",
        like={"context_setter": "init"},
    ),
    Rule(
        _CONTEXT,
        lambda case: (case.streams or case.has_event_loop) and case.context_setter == "method",
        adjust=_restore_context,
    ),
    Rule(
        _CONTEXT,
        lambda case: case.has_event_loop and case.context_setter == "call",
        like={"context_setter": "init"},
    ),
    # This rule precedes those for `send` and `throw`, whose errors are not repeated.
    Rule(
        "a read after a generator has raised an exception",
        lambda case: case.streams,
        adjust=_repeat_error,
    ),
    Rule(
        "a stream's `send` or `asend` with a value",
        lambda case: case.streams and case.reading == "send",
        like={"reading": "all"},
        adjust=_refuse_send,
    ),
    Rule(
        "a stream's `throw` or `athrow`",
        lambda case: case.streams and case.reading == "throw",
        like={"reading": "close"},
        adjust=_throw_in_caller,
    ),
    Rule("a generator's return value", lambda case: case.streams, adjust=_discard_return_value),
    Rule(
        "a decorator that collects a generator's items in a list",
        lambda case: case.streams and case.decorator == "collects" and not case.is_async,
        like={"decorator": "collects_and_yields"},
    ),
    Rule(
        "an `async def` or unannotated `def` that returns a generator; "
        "a generator whose decorator lacks `functools.wraps`",
        lambda case: case.body != "returns" and not case.streams,
        like={"reading": "not read"},
        adjust=_refuse_unfinished,
    ),
    Rule(
        "an `async def` whose decorator lacks `functools.wraps`",
        _hides_coroutine,
        like={"reading": "not awaited"},
        adjust=_refuse_unfinished,
    ),
)
