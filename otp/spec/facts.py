"""Inspects the classes and functions that a tree names, for `checks` and `encode`.

They never look at a class themselves, since it may be importable only in another process: see
`import_order`. Each `cached_property` is a fact that such a process sends back, so it must contain
no object of the user's code.
"""

from __future__ import annotations

import annotationlib
import inspect
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property
from inspect import Parameter
from typing import Any, NamedTuple, Self, cast

import msgspec

from otp.core import codec
from otp.core.hints.reading import signature_of
from otp.core.imports import importer
from otp.core.messages import Request
from otp.core.protocol.release import Code
from otp.core.text import did_you_mean, format_value

_TEXTS = {"str", "Path"}
_AROUND_TEXTS = {"", "None", "Optional", "list", "tuple", "dict", "Sequence", "Mapping"}
_BY_NAME = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
_VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


class Facts:
    """The result of inspecting code that a tree names. With a `problem`, it has no other fact."""

    def __init__(self, given: Any) -> None:
        self.given = given
        self.problem = ""
        self._value: Any = None
        try:
            self._value = self._load()
        except LookupError as error:
            self.problem = str(error)

    @classmethod
    def of(cls, given: Any) -> Self:
        """Returns what another process has found for this name, or else imports it here."""
        known = _remembered.get((cls, given)) if isinstance(given, str) else None
        return cast(Self, known.facts) if known else cls(given)

    def _load(self) -> Any:
        return importer.find(self.given) if isinstance(self.given, str) else self.given

    def detach(self) -> None:
        """Computes all facts and drops the user's object, so that any process can unpickle this."""
        for name, member in inspect.getmembers(type(self)):
            if isinstance(member, cached_property) and not self.problem:
                try:
                    getattr(self, name)
                except Exception as error:  # user code may raise anything
                    self.problem = f"{format_value(self.given)} cannot be used: {error}"
        del self._value


class ModuleFacts(Facts):
    """Says whether a `preload` module exists. A node starts even if its import fails."""

    def _load(self) -> None:
        if problem := importer.missing_module(self.given):
            raise LookupError(problem)


class MethodFacts(NamedTuple):
    """Describes a public method of an actor."""

    arguments: tuple[str, ...]
    needs_arguments: bool
    streams: bool


class StartFacts(Facts):
    """Describes a child's `start`: a class or function, or "module:name" of one."""

    @cached_property
    def name(self) -> str:
        return str(getattr(self._value, "__name__", ""))

    @cached_property
    def is_server(self) -> bool:
        return is_server_class(self._value)

    @cached_property
    def is_actor(self) -> bool:
        return importer.is_actor(self._value)

    @cached_property
    def is_durable(self) -> bool:
        return importer.is_durable(self._value)

    @cached_property
    def hands_over(self) -> bool:
        return importer.hands_over(self._value)

    @cached_property
    def durable_problems(self) -> list[str]:
        return list(self._value._otp_durable_problems()) if self.is_durable else []

    @cached_property
    def durable_warnings(self) -> list[str]:
        return list(self._value._otp_durable_warnings()) if self.is_durable else []

    @cached_property
    def decorator_warnings(self) -> list[str]:
        methods = self._value._otp_methods() if self.is_actor else {}
        return [text for method in methods.values() for text in method.decorator_warnings]

    @cached_property
    def loop_modules(self) -> tuple[str, ...]:
        """The modules of this package that run an actor of this class."""
        return (self._value._otp_loop_module(),) if self.is_actor else ()

    @cached_property
    def methods(self) -> dict[str, MethodFacts]:
        methods = self._value._otp_methods() if self.is_actor else {}
        return {
            name: MethodFacts(tuple(method.names), method.needs_arguments, bool(method.streams))
            for name, method in methods.items()
        }

    @cached_property
    def _title(self) -> str:
        return str(getattr(self._value, "__qualname__", None) or type(self._value).__qualname__)

    @cached_property
    def _parameters(self) -> list[Parameter]:
        """Without annotations, and with None for each default value."""
        try:
            parameters = signature_of(self._value).parameters.values()
        except TypeError, ValueError:  # some functions in C have no signature
            return [Parameter("any", Parameter.VAR_KEYWORD)]
        return [
            Parameter(
                parameter.name,
                parameter.kind,
                default=parameter.empty if parameter.default is parameter.empty else None,
            )
            for parameter in parameters
        ]

    @cached_property
    def text_parameters(self) -> list[str]:
        """The parameters that are annotated as `str` or `Path`, or as containers of these."""
        try:
            parameters = signature_of(self._value).parameters.values()
        except TypeError, ValueError:
            return []
        return [one.name for one in parameters if one.kind in _BY_NAME and _is_text(one.annotation)]

    def accepts(self, name: str) -> bool:
        """Returns whether there is a parameter of this name."""
        return any(one.name == name and one.kind in _BY_NAME for one in self._parameters)

    def argument_problems(
        self, keys: Collection[str], *, partial: bool
    ) -> Iterator[tuple[str | None, str]]:
        """Checks a call with these keywords. Yields (keyword or None, message) for each problem.

        With `partial`, missing arguments are no problem: a template gets them later.
        """
        names = [parameter.name for parameter in self._parameters if parameter.kind in _BY_NAME]
        if not any(parameter.kind is Parameter.VAR_KEYWORD for parameter in self._parameters):
            for key in keys:
                if key not in names:
                    hint = did_you_mean(key, names) or f"; it takes {', '.join(names) or 'none'}"
                    yield key, f"{self._title} takes no argument {format_value(key)}{hint}"
        for parameter in () if partial else self._parameters:
            is_needed = parameter.default is parameter.empty and parameter.kind not in _VARIADIC
            if is_needed and (parameter.name not in keys or parameter.name not in names):
                yield None, f"{self._title} needs the argument {format_value(parameter.name)}"


def _is_text(hint: Any) -> bool:
    """Judges a hint by its words, since evaluating a postponed one runs the user's code."""
    written = hint if isinstance(hint, str) else annotationlib.type_repr(hint)
    words = {name.rpartition(".")[2] for name in re.findall(r"[\w.]+", written)}
    return not words.isdisjoint(_TEXTS) and words <= _TEXTS | _AROUND_TEXTS


def is_server_class(start: Any) -> bool:
    """Returns whether this is a subclass of Actor or GenServer."""
    return importer.is_actor(start) or (isinstance(start, type) and hasattr(start, "handle_call"))


class SetupFacts(Facts):
    """Describes the node's `setup` function, without calling it."""

    def _load(self) -> None:
        function = super()._load()
        if (
            inspect.iscoroutinefunction(function)
            or inspect.isgeneratorfunction(function)
            or inspect.isasyncgenfunction(function)
        ):
            remedy = "use a plain function, without `async` or `yield`"
            raise LookupError(f"{format_value(self.given)} would never run: {remedy}")
        if hasattr(function, "__wrapped__"):  # its decorator may supply the arguments
            return
        for _, text in StartFacts(function).argument_problems((), partial=False):
            raise LookupError(f"{text}, but workers call it without arguments: add a default")


class ProbeFacts(Facts):
    """Describes a probe's `call`: a request, its class, "module:Class", or a method name."""

    def _load(self) -> Any:
        if isinstance(name := self.given, str) and name.isidentifier():
            return msgspec.defstruct(name, [], bases=(Request,), tag=name, frozen=True)()
        call = super()._load()
        if isinstance(call, type):
            try:
                call = call()
            except Exception as error:  # user code may raise anything
                text = (
                    f"{format_value(call.__name__)} cannot be created without arguments ({error})"
                )
                remedy = "give its fields defaults, or pass an instance in Python"
                raise LookupError(f"{text}: {remedy}") from None
        if not isinstance(call, Request):
            remedy = "use an instance or 'module:Class'"
            raise LookupError(f"{format_value(call)} is not an otp.Request: {remedy}")
        return call

    @cached_property
    def encoded(self) -> tuple[int, bytes]:
        """The codec and the body of the request."""
        return codec.short(codec.dump(self._value))


class Query(NamedTuple):
    """Asks another process for the facts about a name."""

    kind: type[Facts]
    name: str


class _Remembered(NamedTuple):
    """Cached facts, with the search path and release for which they hold."""

    facts: Facts
    path: list[str]
    code: Code | None


_remembered: dict[tuple[type[Facts], str], _Remembered] = {}
"""Does for imports in another process what `sys.modules` does for those in this one. So loading,
checking and encoding a tree need only one such process."""


def remember(answers: Iterable[Facts], code: Code | None = None) -> None:
    """Makes `Facts.of` return these. `code` is the release that they are about."""
    for facts in answers:
        _remembered[type(facts), facts.given] = _Remembered(facts, [*sys.path], code)


def are_known(queries: Iterable[Query]) -> bool:
    """Whether `Facts.of` answers all these without an import."""
    return all(query in _remembered for query in queries)


def forget_all() -> None:
    """Makes the next check ask again."""
    _remembered.clear()


def forget_outdated(queries: Iterable[Query], code: Code | None = None) -> None:
    """Forgets failures, which may be mended by now, and names that may mean another file now."""
    for query in queries:
        known = _remembered.get(query)
        if known and (known.facts.problem or known.path != sys.path or known.code != code):
            _remembered.pop(query, None)
