"""Carries the call of a decorated method, so that the decorator gets it as the caller wrote it.

Arguments travel by name, as in every call: pools, request digests and saved calls rely on that.
A note lists those that were keywords, and the actor passes the others by position. A decorator
that checks only keywords would overlook those, so the caller refuses such a call.

A decorator may also supply or consume arguments, and we cannot always tell which. If the
positional arguments do not fill the remaining parameters, they are numbered instead of named. The
number is that of the parameter whose annotation converts the value. A guessed name would send the
call to the wrong worker of a pool.
"""

from __future__ import annotations

import inspect
import re
import traceback
from collections.abc import Callable, Collection, Iterator
from functools import cached_property, partialmethod, singledispatchmethod
from inspect import Parameter, Signature
from types import FunctionType
from typing import Any

from otp.worker.hooks.headers import Arguments
from otp.worker.wrapper_analysis import CACHE, Wrapping, wrapping_of

KEYWORDS = "otp.keywords"
"""The note. It travels inside `DEFAULTS`, so it is forwarded and saved with the call."""
_NUMBERED = re.compile(r"#(-?[0-9]{1,9})")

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
        self,
        function: Any,
        inner: Signature,
        outer: Signature | None,
        *,
        dispatches: bool,
        is_static: bool,
    ) -> None:
        self._function = inspect.unwrap(function)
        self._wrapper = function
        self._is_static = is_static
        self._inner = inner
        self._dispatches = dispatches
        only_caches = type(function) is CACHE and function.__wrapped__ is self._function
        self._may_change_arguments = dispatches or not only_caches
        self._outer = outer if self._may_change_arguments else inner
        self._positional = self._named(Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
        self._by_keyword = self._named(Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
        self._args = next(iter(self._named(Parameter.VAR_POSITIONAL)), "")
        self._kwargs = next(iter(self._named(Parameter.VAR_KEYWORD)), "")

    def _named(self, *kinds: Any) -> list[str]:
        return [name for name, one in self._inner.parameters.items() if one.kind in kinds]

    @cached_property
    def _wrapping(self) -> Wrapping:
        names = self._inner.parameters
        return wrapping_of(self._wrapper, self._positional, names, is_static=self._is_static)

    @property
    def may_supply_all(self) -> bool:
        """Whether a call without arguments may work, although the function requires some."""
        return not (
            self._dispatches or self._wrapping.only_forwards or _mismatch(self._outer, (), {})
        )

    @property
    def overlooked(self) -> list[str]:
        """The parameters that a decorator looks up in `kwargs`, but may get by position."""
        wrapping = self._wrapping
        names = self._positional if wrapping.filled is None else wrapping.filled
        return [name for name in names if name in wrapping.looked_up]

    @property
    def refused_by_position(self) -> list[str]:
        """The parameters that a caller must not pass by position."""
        return self._hidden(self._by_name(tuple(self._positional), {}))

    def _by_name(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Returns the positional arguments by name, if the decorators read only keywords.

        The result is empty if they also read `args`, or if an argument cannot be named.
        """
        if not self._wrapping.reads_only_keywords or self._dispatches:
            return {}
        named = dict(zip(self._positional, args, strict=False))
        are_free = all(name in self._by_keyword and name not in kwargs for name in named)
        return named if are_free and len(named) == len(args) else {}

    def _hidden(self, named: dict[str, Any]) -> list[str]:
        return [name for name in named if name in self._wrapping.needed_by_name]

    def pack(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Returns the arguments to send. Raises TypeError if the call is certainly wrong."""
        if problem := _mismatch(self._outer, args, kwargs):
            if _mismatch(self._inner, args, kwargs):
                raise TypeError(problem)
            return self._inner.bind(*args, **kwargs).arguments  # the actor finds a form that fits
        if hidden := self._hidden(self._by_name(args, kwargs)):
            keywords = ", ".join(f"{name}=..." for name in hidden)
            raise TypeError(
                f"pass {keywords} by keyword: a decorator reads kwargs, "
                "and would miss an argument that is passed by position"
            )

        filled = self._wrapping.filled
        packed = dict(zip(filled or (), args, strict=False))
        is_twice = any(name in packed and name in self._by_keyword for name in kwargs)
        if filled is None or is_twice or len(self._shifts(filled, len(args), kwargs)) > 1:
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

    def foreseen_mismatch(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """Returns why the function will refuse this call, or "" if a decorator may make it fit."""
        if self._dispatches or (options := self._wrapping.options) is None:
            return ""
        return _mismatch(self._inner, args, {n: v for n, v in kwargs.items() if n not in options})

    def _shifts(self, names: list[str], count: int, keywords: Collection[str]) -> range:
        """Returns how many leading arguments the decorator may supply, or consume if negative."""
        if count > len(names) and not self._args:
            return range(0, len(names) - count - 1, -1)
        left = (self._inner.parameters[name] for name in names[count:])
        return range(1 + sum(one.default is one.empty and one.name not in keywords for one in left))

    def numberings(self, arguments: WrittenArguments) -> list[WrittenArguments]:
        """Returns the arguments with each of their possible numberings."""
        shifts = self._shifts(self._positional, len(arguments.numbered), arguments)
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
        args, kwargs = self._as_sent(arguments, usual)
        named = self._by_name(args, kwargs)
        # Callers refuse a call that hides an argument, but earlier versions may have saved one.
        if named and (arguments.keywords is None or self._hidden(named)):
            return (), named | kwargs
        return args, kwargs

    def _as_sent(self, arguments: WrittenArguments, usual: Call | None) -> Call:
        if arguments.keywords is not None:
            return self._split(arguments, arguments.keywords)
        # `otp call` and the calls that earlier versions saved give only names. They become
        # keywords, which some decorators look for, but a cache keyed on `args` is blind to those.
        call = usual or self._split(arguments, list(arguments))
        is_blind = not call[0] and self._wrapping.reads_only_positions
        if is_blind or self._dispatches or _mismatch(self._outer, *call):
            return self._split(arguments, [])
        return call

    def _split(self, arguments: WrittenArguments, keywords: list[str]) -> Call:
        named = dict(arguments)
        args = [named.pop(label) for label in arguments.numbered]
        rest = named.pop(self._args, ()) if self._args else ()
        names = self._wrapping.filled
        # A caller with another version of otp or Python may not know what the decorator supplies.
        given = (name for name in self._positional if name in named and name not in keywords)
        if names is None or any(name not in names for name in given):
            names = self._positional
        for name in () if args else names:
            if name not in named or (name in keywords and name in self._by_keyword and not rest):
                break
            args.append(named.pop(name))
        if rest and len(args) < len(names):
            raise TypeError(f"{self._function.__qualname__}() needs {names[len(args)]}")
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
