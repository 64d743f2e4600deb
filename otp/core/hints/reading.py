"""Reads hints that Python evaluates lazily: aliases and annotations.

They may use names that are defined later, or that only type checkers import.
"""

from __future__ import annotations

import inspect
import typing
from annotationlib import Format
from collections.abc import Callable
from typing import Any


def is_alias(hint: Any) -> bool:
    """Whether a hint comes from a `type` statement."""
    return type(hint) is typing.TypeAliasType


def without_alias(hint: Any) -> Any:
    """Returns the type for which an alias stands, or Any if it is unknown. Other hints stay."""
    alias = typing.get_origin(hint) or hint
    if not is_alias(alias):
        return hint
    try:
        value = alias.__value__
    except Exception:  # it can be any expression
        return Any
    if not all(isinstance(one, typing.TypeVar) for one in alias.__type_params__):
        return without_alias(value)  # `*Ts` and `**P` do not pair up with one argument each
    given = dict(zip(alias.__type_params__, typing.get_args(hint), strict=False))
    if isinstance(value, typing.TypeVar):
        value = given.get(value, Any)
    elif given and (parameters := getattr(value, "__parameters__", ())):
        value = value[tuple(given.get(one, Any) for one in parameters)]
    return without_alias(value)


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Returns a signature, also if its annotations have unknown names."""
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )


def annotations_of(owner: Any) -> dict[str, Any]:
    """Returns the annotations of a class or function. Unknown names stay forward references."""
    found = inspect.get_annotations(owner, format=Format.FORWARDREF)
    return {
        name: hint.evaluate(format=Format.STRING) if has_scope(hint) else hint
        for name, hint in found.items()
    }


def has_scope(hint: Any) -> bool:
    """Whether a hint is a forward reference that holds the variables around its annotation."""
    return isinstance(hint, typing.ForwardRef) and any(
        getattr(hint, name, None) is not None for name in ("__globals__", "__cell__", "__owner__")
    )
