"""The base classes, decorators and types that generated classes use."""

import contextvars
import dataclasses
import datetime
import decimal
import enum
import functools
import inspect
from typing import NamedTuple
from zoneinfo import ZoneInfo

import pydantic

import otp

PRECISIONS = {"init": 5, "call": 6, "method": 7, "caller": 8}
"""Each place that sets the context also sets its own decimal precision."""
REPEATED_HOUR = datetime.datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
_setter = contextvars.ContextVar("setter", default="nobody")


def set_context(setter: str) -> None:
    _setter.set(setter)
    decimal.getcontext().prec = PRECISIONS[setter]


def show(value: object) -> str:
    return f"{type(value).__name__} {value!a}"


class Recorder:
    """Keeps a log of the events inside an actor."""

    def _enter(self, variables: dict[str, object]) -> None:
        self.log.append("entered")
        self.log += [f"{n} = {show(v)}" for n, v in sorted(variables.items()) if n != "self"]

    def read_log(self) -> list[str]:
        return self.log

    def read_context(self) -> tuple[str, int]:
        return _setter.get(), decimal.getcontext().prec

    def change_context(self) -> None:
        set_context("call")


class RecordingActor(Recorder, otp.Actor):
    def __init__(self) -> None:
        self.log = []
        set_context("init")

    def on_start(self) -> None:
        self.otp.register("subjects", self.otp.path)


class RecordingDurable(Recorder, otp.Durable):
    call_timeout = 60
    log: list[str] = []  # noqa: RUF012 (each key gets a copy)


class Suit(enum.IntEnum):
    HEARTS = 1


class Span(NamedTuple):
    start: int
    end: int


@dataclasses.dataclass
class Box:
    size: tuple[float, float]


class QuotaError(Exception):
    """Cannot be rebuilt from its `args`."""

    def __init__(self, used: int, *, limit: int) -> None:
        super().__init__(f"{used} of {limit}")
        self.limit = limit


class Form(pydantic.BaseModel):
    age: int


class Visit(pydantic.BaseModel):
    form: Form
    at: datetime.datetime
    note: str = ""

    def __repr__(self) -> str:
        return f"{super().__repr__()} with {sorted(self.model_fields_set)} set"


def records_call(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        self.log.append(f"{len(args)} by position, then {list(kwargs)}")
        return function(self, *args, **kwargs)

    return wrapper


def reads_keywords(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        self.log.append(f"keywords {sorted(kwargs)}")
        return function(self, *args, **kwargs)

    return wrapper


def supplies_session(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        return function(self, "a session", *args, **kwargs)

    return wrapper


def takes_option(function):
    @functools.wraps(function)
    def wrapper(self, *args, option=None, **kwargs):
        self.log.append(f"option {option}")
        return function(self, *args, **kwargs)

    return wrapper


def collects(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        result = function(*args, **kwargs)
        return list(result) if inspect.isgenerator(result) else result

    return wrapper


def collects_and_yields(function):
    """Behaves in a direct call as `collects` does through a handle."""

    def wrapper(*args, **kwargs):
        return (item for item in list(function(*args, **kwargs)))

    return wrapper


def lacks_wraps(function):
    def wrapper(self, *args, **kwargs):
        return function(self, *args, **kwargs)

    return wrapper


def makes_async(function):
    @functools.wraps(function)
    async def wrapper(*args, **kwargs):
        result = function(*args, **kwargs)
        return await result if inspect.iscoroutine(result) else result

    return wrapper
