"""Carries the call of a decorated method, so that the decorator gets it as the caller wrote it.

Arguments travel by name, as in every call: pools, request digests and older nodes rely on that.
A note lists those that were keywords, and the actor passes the others by position.

A decorator may also supply or consume arguments, and nothing tells us which. If the positional
arguments do not fill the function's parameters, they are therefore numbered instead of named. The
number is that of the parameter whose annotation converts the value. A guessed name would send the
call to the wrong worker of a pool.
"""

from __future__ import annotations

import inspect
import re
import traceback
from collections.abc import Callable, Collection, Iterator
from functools import cache, partialmethod, singledispatchmethod
from inspect import Parameter, Signature
from types import FunctionType
from typing import Any

from otp.worker.hooks.headers import Arguments

KEYWORDS = "otp.keywords"
"""The note. It travels inside `DEFAULTS`, which older nodes forward, save and ignore."""
_NUMBERED = re.compile(r"#(-?[0-9]{1,9})")
_CACHE = type(cache(len))

Call = tuple[tuple[Any, ...], dict[str, Any]]
"""Positional arguments and keywords."""


class WrittenArguments(Arguments):
    """The arguments of a decorated method. `keywords` is None if the call came without a note."""

    def __init__(self, arguments: dict[str, Any], keywords: list[str] | None) -> None:
        super().__init__(arguments)
        self.keywords = keywords

    def __or__(self, more: Any) -> Any:
        """Keeps the note when a field such as the request id is added."""
        return WrittenArguments({**self, **more}, self.keywords)

    @property
    def numbered(self) -> list[str]:
        """The labels of the numbered arguments, in order."""
        return [name for name in self if _NUMBERED.fullmatch(name)]

    def shifted(self, shift: int) -> WrittenArguments:
        """Returns a copy whose numbers begin after the first `shift` parameters."""
        labels = {old: _label(at) for at, old in enumerate(self.numbered, shift)}
        return WrittenArguments({labels.get(n, n): v for n, v in self.items()}, self.keywords)


def _label(index: int) -> str:
    return f"#{index + 1}"


def layers_of(member: Any) -> Iterator[Any]:
    """Yields a member of a class, then the contents of each standard descriptor around it."""
    yield member
    if isinstance(member, staticmethod | classmethod):
        yield from layers_of(member.__func__)
    elif isinstance(member, partialmethod | singledispatchmethod):
        yield from layers_of(member.func)


class Decorated:
    """Converts between the calls of one decorated method and their arguments by name.

    `inner` has the parameters of the function, and `outer` those of its wrapper, if they are
    known. `dispatches`: the method is a `singledispatchmethod`.
    """

    def __init__(
        self, function: Any, inner: Signature, outer: Signature | None, *, dispatches: bool
    ) -> None:
        self._function = inspect.unwrap(function)
        self._inner = inner
        self._dispatches = dispatches
        only_caches = type(function) is _CACHE and function.__wrapped__ is self._function
        self._may_change_arguments = dispatches or not only_caches
        self._outer = outer if self._may_change_arguments else inner
        self._positional = self._named(Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
        self._by_keyword = self._named(Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
        self._args = next(iter(self._named(Parameter.VAR_POSITIONAL)), "")
        self._kwargs = next(iter(self._named(Parameter.VAR_KEYWORD)), "")

    def _named(self, *kinds: Any) -> list[str]:
        return [name for name, one in self._inner.parameters.items() if one.kind in kinds]

    def pack(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Returns the arguments to send. Raises TypeError if the call is certainly wrong."""
        if problem := _mismatch(self._outer, args, kwargs):
            if _mismatch(self._inner, args, kwargs):
                raise TypeError(problem)
            return self._inner.bind(*args, **kwargs).arguments  # the actor finds a form that fits
        packed = dict(zip(self._positional, args, strict=False))
        is_twice = any(name in packed and name in self._by_keyword for name in kwargs)
        if is_twice or len(self._shifts(len(args), kwargs)) > 1:
            packed = {_label(at): value for at, value in enumerate(args)}
        elif rest := args[len(packed) :]:
            packed[self._args] = rest
        for name, value in kwargs.items():
            if name in self._by_keyword:
                packed[name] = value
            elif self._kwargs:
                packed.setdefault(self._kwargs, {})[name] = value
            elif name.isidentifier() and name not in self._inner.parameters:
                packed[name] = value  # an option of the decorator
            else:
                raise TypeError(f"got an unexpected keyword argument {name!r}")
        return WrittenArguments(packed, list(kwargs))

    def _shifts(self, count: int, keywords: Collection[str]) -> range:
        """Returns how many leading arguments the decorator may supply, or consume if negative."""
        if count > len(self._positional) and not self._args:
            return range(0, len(self._positional) - count - 1, -1)
        left = (self._inner.parameters[name] for name in self._positional[count:])
        return range(1 + sum(one.default is one.empty and one.name not in keywords for one in left))

    def numberings(self, arguments: WrittenArguments) -> list[WrittenArguments]:
        """Returns the arguments with each of their possible numberings."""
        shifts = self._shifts(len(arguments.numbered), arguments)
        return [arguments.shifted(shift) for shift in shifts]

    def parameter_of(self, label: str) -> str:
        """Returns the parameter that annotates a numbered argument, or "" if there is none."""
        match = _NUMBERED.fullmatch(label)
        if match is None or (index := int(match[1]) - 1) < 0:
            return ""
        return self._positional[index] if index < len(self._positional) else self._args

    def accepts(self, fields: dict[str, Any]) -> bool:
        """Whether the decorator may take received arguments that the function would refuse."""
        if not self._may_change_arguments or not all(type(name) is str for name in fields):
            return False
        arguments = WrittenArguments(fields, None)
        # Any other numbering would let a sender escape the annotations.
        return any(one.numbered == arguments.numbered for one in self.numberings(arguments))

    def unpack(self, arguments: WrittenArguments, usual: Call | None) -> Call:
        """Returns the call of the wrapper. `usual` is the form that a plain method would get."""
        if arguments.keywords is not None:
            return self._split(arguments, arguments.keywords)
        # `otp call`, older nodes and their saved calls give only names.
        call = usual or self._split(arguments, list(arguments))
        if self._dispatches or _mismatch(self._outer, *call):
            return self._split(arguments, [])
        return call

    def _split(self, arguments: WrittenArguments, keywords: list[str]) -> Call:
        named = dict(arguments)
        args = [named.pop(label) for label in arguments.numbered]
        rest = named.pop(self._args, ()) if self._args else ()
        for name in () if args else self._positional:
            if name not in named or (name in keywords and name in self._by_keyword and not rest):
                break
            args.append(named.pop(name))
        if rest and len(args) < len(self._positional):
            raise TypeError(f"{self._function.__qualname__}() needs {self._positional[len(args)]}")
        if self._kwargs:
            named.update(named.pop(self._kwargs, {}))
        return (*args, *rest), {name: named[name] for name in keywords if name in named} | named

    def has_refused(self, error: Exception, *, fits: bool) -> bool:
        """Whether an exception is due to wrong arguments. `fits`: the function would take them."""
        frames = traceback.walk_tb(error.__traceback__)
        if any(frame.f_code is self._function.__code__ for frame, _ in frames):
            return False
        if not fits and not self._dispatches:  # the wrapper may validate or look up arguments
            return isinstance(error, TypeError | ValueError | LookupError)
        starts = f"{self._function.__qualname__}() "
        return type(error) is TypeError and (not fits or str(error).startswith(starts))


def shows_parameters(wrapper: Callable[..., Any]) -> bool:
    """Whether `inspect` finds a wrapper's own parameters, rather than those that it imitates."""
    return type(wrapper) is FunctionType and not hasattr(wrapper, "__signature__")


def _mismatch(signature: Signature | None, args: Collection[Any], kwargs: dict[str, Any]) -> str:
    try:
        if signature is not None:
            signature.bind(*args, **kwargs)
    except TypeError as error:
        return str(error)
    return ""
