"""Random cases: the source of a class, and a way to call it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from random import Random
from textwrap import indent

PLAIN_VALUES = {
    "1": "int", "True": "bool", "-0.0": "float", "None": "None", "'é'": "str", "b'x'": "bytes",
    "{1: 2}": "dict[int, int]", "{'type': 'otp.Stream'}": "dict[str, str]",
}  # fmt: skip
"""Values that must travel on every route, each with its annotation."""
TYPED_VALUES = {
    "(1, 2)": "tuple[int, int]", "{3}": "set[int]", "bytearray(b'x')": "bytearray",
    "Suit.HEARTS": "Suit", "Span(1, 2)": "Span", "Box((1.5, 2.0))": "Box",
    "decimal.Decimal('1.10')": "decimal.Decimal", "uuid.UUID(int=1)": "uuid.UUID",
    "datetime.datetime(2020, 1, 1)": "datetime.datetime",
    "datetime.datetime(2020, 1, 1, fold=1)": "datetime.datetime",
    "datetime.datetime.fromisoformat('2020-01-01T10:00-03:30')": "datetime.datetime",
    "REPEATED_HOUR": "datetime.datetime", "REPEATED_HOUR.timetz()": "datetime.time",
    "pathlib.Path('a/b')": "pathlib.Path", "collections.Counter('aab')": "collections.Counter[str]",
    "collections.deque([(1, 2)], 3)": "collections.deque[tuple[int, int]]",
    "Form(age=3)": "Form", "[Visit(form=Form(age=3), at=REPEATED_HOUR)]": "list[Visit]",
    "numpy.eye(2, dtype='f4')": "numpy.ndarray", "numpy.int8(3)": "numpy.int8",
}  # fmt: skip
"""Values that need their annotation on a route without pickles."""
ODD_VALUES = {
    "2**70": "int", "False": "int", "float('nan')": "float", r"'\udc80'": "str",
    "collections.OrderedDict(a=1)": "dict[str, int]", "numpy.float64(1)": "float",
}  # fmt: skip
"""Values that a route without pickles may refuse, but must not change."""
VALUES = PLAIN_VALUES | TYPED_VALUES | ODD_VALUES

ERRORS = (
    "ValueError('bad')", "KeyError((1, 2))", "QuotaError(3, limit=2)", "TimeoutError('late')",
    "KeyError('k') from OSError(2, 'missing')", "OSError(2, 'missing', 'a.txt')", "EOFError()",
    "json.JSONDecodeError('bad', '{', 1)", "subprocess.CalledProcessError(1, ['ls'])",
    "UnicodeDecodeError('ascii', b'x', 0, 1, 'bad')", "Form(age='old')",
    "ExceptionGroup('both', [KeyError(1), OSError()])", "StopIteration(1)", "StopAsyncIteration()",
)  # fmt: skip

ROUTES = ("path", "key", "pool", "durable", "other node")
NO_FORK = "no fork"
"""A route that only every `NO_FORK_INTERVAL`th case takes, since its start is slow."""
NO_FORK_INTERVAL = 15
CHOICES = {
    "handle": ("asyncio",),
    "is_async": (True,),
    "has_async_sibling": (True,),
    "body": ("yields", "returns a generator"),
    "decorator": (
        "records_call", "reads_keywords", "supplies_session", "takes_option", "collects",
        "lacks_wraps", "makes_async", "functools.cache", "functools.partialmethod",
        "functools.singledispatchmethod", "otp.method",
    ),
    "parameter": ("type", "timeout", "cls", "args", "key"),
    "signature": (
        "{}, /", "*, {}", "{}, y=2", "{}, *rest", "{}, **more", "{}, /, y=2, *rest, z=3, **more",
    ),
    "call": (
        "{}=value", "value, 5", "value, y=5", "y=5, {}=value", "value, 5, 6, z=7",
        "value, option=1", "value, {}=1", "",
    ),
    "value": tuple(VALUES),
    "is_annotated": (False,),
    "raises": ERRORS,
    "context_setter": ("call", "method", "caller"),
    "reading": ("close", "send", "throw"),
}  # fmt: skip
"""The alternatives to the defaults of `Case`. `{}` stands for the parameter."""
CHANCE_OF_ALTERNATIVE = 0.45

_MODULE = """\
import collections, datetime, decimal, functools, json, numpy, pathlib, subprocess, uuid
from collections.abc import AsyncIterator, Iterator
from tests.differential.parts import *

def call(subject):
    value = {value}
    return subject.run({call})

class Subject({base}):
{members}
"""
_YIELDS = """\
try:
    self.log.append("opened")
    yield {parameter}
    self.log.append(str(self.read_context()))
    {fail}
    yield {parameter}
except ZeroDivisionError:
    self.log.append("caught")
finally:
    self.log.append(str(self.read_context()))
    self.log.append("closed")"""
_BODIES = {
    "returns": "{fail}\nreturn {parameter}",
    "returns a generator": "{fail}\nreturn (item for item in [{parameter}] * 2)",
    "yields": _YIELDS,
}


@dataclass(frozen=True)
class Case:
    """One class and one call of its method `run`. The defaults are the simplest choices."""

    route: str = "path"
    handle: str = "blocking"
    is_async: bool = False
    has_async_sibling: bool = False
    body: str = "returns"
    decorator: str = ""
    parameter: str = "x"
    signature: str = "{}"
    call: str = "value"
    value: str = "1"
    is_annotated: bool = True
    raises: str = ""
    context_setter: str = "init"
    reading: str = "all"
    prefetch: int = 0

    def __repr__(self) -> str:
        return f"Case({', '.join(f'{n}={v!r}' for n, v in self._alternatives().items())})"

    def _alternatives(self) -> dict[str, object]:
        return {n: v for n, v in asdict(self).items() if v != getattr(Case, n)}

    def simpler(self) -> Iterator[Case]:
        """Yields the cases that have one more default."""
        for name in self._alternatives():
            yield replace(self, **{name: getattr(Case, name)})

    @property
    def pickles(self) -> bool:
        return self.route not in ("durable", "other node")

    @property
    def looks_async(self) -> bool:
        """Whether `run` is an `async def`, as far as its decorator reveals."""
        is_visible = self.decorator != "lacks_wraps"
        return self.decorator == "makes_async" or (self.is_async and is_visible)

    @property
    def has_event_loop(self) -> bool:
        return self.looks_async or self.has_async_sibling

    @property
    def streams(self) -> bool:
        """Whether a handle returns a stream, according to the guide."""
        if self.body == "returns" or self.decorator == "lacks_wraps":
            return False
        return self.body == "yields" or (self.is_annotated and not self.looks_async)

    def source(self) -> str:
        """Returns a module with the class `Subject` and the function `call(subject)`."""
        body = ["self._enter(locals())"]
        if self.context_setter == "method":
            body.append("set_context('method')")
        body.append("self.log.append(str(self.read_context()))")
        fail = f"raise {self.raises}" if self.raises else "pass"
        body.append(_BODIES[self.body].format(parameter=self.parameter, fail=fail))
        if self.body == "yields" and not self.is_async:
            body.append("return 'the end'")
        members = [f"@{self.decorator}"] if self.decorator else []
        # `collects_and_yields` is only called directly, and hides its generator.
        if self.prefetch and self.streams and self.decorator != "collects_and_yields":
            members.insert(0, f"@otp.method(prefetch={self.prefetch})")
        members += [self._header(), indent("\n".join(body), "    ")]
        if self.has_async_sibling:
            members.append("async def sibling(self): pass")
        return _MODULE.format(
            value=self.value,
            call=self.call.format(self.parameter),
            base="RecordingDurable" if self.route == "durable" else "RecordingActor",
            members=indent("\n".join(members), "    "),
        )

    def _header(self) -> str:
        parameter = self.parameter
        result = ""
        if self.is_annotated:
            hint = VALUES[self.value]
            parameter += f": {hint}"
            iterator = "AsyncIterator" if self.is_async and self.body == "yields" else "Iterator"
            result = f" -> {hint}" if self.body == "returns" else f" -> {iterator}[{hint}]"
        first = "self, session" if self.decorator == "supplies_session" else "self"
        keyword = "async def" if self.is_async else "def"
        return f"{keyword} run({first}, {self.signature.format(parameter)}){result}:"


def random_cases(seed: int, count: int) -> list[Case]:
    """Returns cases that take the routes in turn, and then their streams with `prefetch`."""
    random = Random(seed)
    cases = [_draw(random, ROUTES[number % len(ROUTES)]) for number in range(count)]
    for number in range(0, count, NO_FORK_INTERVAL):
        cases[number] = replace(cases[number], route=NO_FORK)
    # If a reader leaves early, the log of a stream that runs ahead depends on timing.
    complete = [replace(case, reading="all") for case in cases if case.streams]
    return cases + [replace(case, prefetch=random.choice((1, 2, 50))) for case in complete]


def for_direct_handle(case: Case) -> Case:
    """Returns the case with a blocking handle, and mostly on a route that can have a lane."""
    route = case.route if case.route in (NO_FORK, "other node") else "path"
    return replace(case, handle="blocking", route=route)


def _draw(random: Random, route: str) -> Case:
    names = [name for name in CHOICES if random.random() < CHANCE_OF_ALTERNATIVE]
    case = Case(route, **{name: random.choice(CHOICES[name]) for name in names})
    if route != "durable":
        return case
    # A durable class cannot wait or stream, and a key has no context of its own.
    return replace(
        case,
        is_async=False,
        has_async_sibling=False,
        body="returns",
        decorator="" if case.decorator == "makes_async" else case.decorator,
        context_setter="init",
    )
