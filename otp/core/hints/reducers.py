"""Pickles by value the hints that pickle knows only by name.

An alias or a bound may refer to itself, so it must exist before its content does. The constructors
cannot do that. A `type` statement can: it reads its variables only when it is evaluated.
"""

from __future__ import annotations

import functools
import operator
import sys
import typing
from annotationlib import Format, call_annotate_function
from types import FunctionType
from typing import Any, ParamSpec, TypeVar, TypeVarTuple

from cloudpickle.cloudpickle import _get_or_create_tracker_id, _lookup_class_or_track

from otp.core.hints.reading import has_scope, is_alias

_STARS: dict[type, str] = {TypeVar: "", TypeVarTuple: "*", ParamSpec: "**"}
_OPTIONS = ("bound", "covariant", "contravariant", "infer_variance", "default")


class HintReducer:
    """Tells a pickler how to rebuild the type hints in one pickle."""

    def __init__(self) -> None:
        self._aliases: dict[Any, Any] = {}
        """The alias that declares each type parameter."""

    def reduce(self, obj: Any) -> tuple[Any, ...] | None:
        """Returns what `__reduce__` would, or None if the object needs no help."""
        kind = type(obj)
        if kind is typing.ParamSpecArgs or kind is typing.ParamSpecKwargs:
            return kind, (obj.__origin__,)
        if is_alias(obj) and not _is_importable(obj):
            return self._reduce_alias(obj)
        if kind in _STARS and not _is_importable(obj):
            if (alias := self._aliases.get(obj)) is not None:
                return _parameter_of, (alias, alias.__type_params__.index(obj))
            return _reduce_parameter(obj)
        # Both hold whole namespaces, with caches and other values that cannot be pickled.
        if kind is typing.ForwardRef and has_scope(obj):
            try:
                return operator.getitem, ([obj.evaluate()], 0)
            except Exception:  # an annotation can be any expression
                return kind, (obj.evaluate(format=Format.STRING),)
        if kind is FunctionType and _annotates_method(obj):
            found = call_annotate_function(obj, Format.FORWARDREF)
            return functools.partial, (_annotate, found)
        return None

    def _reduce_alias(self, alias: Any) -> tuple[Any, ...]:
        self._aliases.update(dict.fromkeys(alias.__type_params__, alias))
        source = _Source(alias.__module__)
        parameters = ", ".join(map(source.parameter, alias.__type_params__))
        head = f"{alias.__name__}[{parameters}]" if parameters else alias.__name__
        return source.reduced(_make_alias, f"type {head} = {source.part(alias, '__value__')}")


def _is_importable(hint: Any) -> bool:
    module = sys.modules.get(hint.__module__)
    return hint.__module__ != "__main__" and getattr(module, hint.__name__, None) is hint


def _annotates_method(function: FunctionType) -> bool:
    code = function.__code__
    return code.co_name == "__annotate__" and "__classdict__" in code.co_freevars


def _has_default(parameter: Any) -> bool:
    return hasattr(parameter, "has_default") and bool(parameter.has_default())


def _reduce_parameter(parameter: Any) -> tuple[Any, ...] | None:
    """Returns how to pickle a type parameter, or None if cloudpickle can handle it."""
    kind = type(parameter)
    id = _get_or_create_tracker_id(parameter)
    if parameter.__module__ == "typing":  # it is declared in brackets
        source = _Source("typing")
        text = source.parameter(parameter)
        return None if text == parameter.__name__ else source.reduced(_declare_parameter, id, text)
    if kind is TypeVar and not _has_default(parameter):
        return None
    names = [name for name in _OPTIONS if hasattr(parameter, f"__{name}__")]
    options = {name: getattr(parameter, f"__{name}__") for name in names}
    arguments = parameter.__name__, *getattr(parameter, "__constraints__", ())
    return _make_parameter, (id, kind, arguments, options)


class _Source:
    """Writes the parts of a `type` statement, and collects the values to which they refer."""

    def __init__(self, module: str) -> None:
        self._module = module
        self._values: dict[str, Any] = {}

    def part(self, owner: Any, name: str) -> str:
        """Returns the expression for a lazy attribute."""
        try:
            value = getattr(owner, name)
        except Exception as error:  # it must fail only if the receiver evaluates it, too
            return f"{self._variable(_raise)}({self._variable(type(error))}, {str(error)!r})"
        if name == "__constraints__":
            return f"({', '.join(map(self._variable, value))})" if value else ""
        return "" if name == "__bound__" and value is None else self._variable(value)

    def parameter(self, parameter: Any) -> str:
        """Returns the declaration of a type parameter."""
        text = f"{_STARS[type(parameter)]}{parameter.__name__}"
        if type(parameter) is TypeVar:
            bound = self.part(parameter, "__bound__") or self.part(parameter, "__constraints__")
            text += f": {bound}" if bound else ""
        if _has_default(parameter):
            text += f" = {self.part(parameter, '__default__')}"
        return text

    def _variable(self, value: Any) -> str:
        name = f"_otp_{len(self._values)}"
        self._values[name] = value
        return name

    def reduced(self, make: Any, *arguments: Any) -> tuple[Any, ...]:
        """Returns how to create the hint, and then to set the variables of its statement."""
        scope = {"__name__": self._module}
        return make, (scope, *arguments), (scope, self._values), None, None, _fill_scope


# ---------------------------------------------------------------- while a pickle is loaded


def _make_alias(scope: dict[str, Any], statement: str) -> Any:
    defined: dict[str, Any] = {}
    exec(statement, scope, defined)
    return defined.popitem()[1]


def _declare_parameter(scope: dict[str, Any], id: str, text: str) -> Any:
    """A class and its methods may arrive in separate pickles. The id gives them one parameter."""
    alias = _make_alias(scope, f"type _[{text}] = None")
    return _lookup_class_or_track(id, _parameter_of(alias, 0))


def _make_parameter(id: str, kind: type, arguments: Any, options: dict[str, Any]) -> Any:
    return _lookup_class_or_track(id, kind(*arguments, **options))


def _parameter_of(alias: Any, index: int) -> Any:
    return alias.__type_params__[index]


def _fill_scope(hint: Any, state: Any) -> None:
    scope, values = state
    scope.update(values)


def _raise(kind: type[Exception], text: str) -> None:
    raise kind(text)


def _annotate(annotations: dict[str, Any], format: int) -> dict[str, Any]:
    return dict(annotations)
