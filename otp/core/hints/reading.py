"""Reads hints that Python evaluates lazily: aliases since 3.12, and annotations since 3.14.

They may use names that are defined later, or that only type checkers import.
"""

from __future__ import annotations

import inspect
import sys
import typing
from collections.abc import Callable
from typing import Any

if sys.version_info >= (3, 14):
    from annotationlib import Format

_ALIAS = getattr(typing, "TypeAliasType", None)


def is_alias(hint: Any) -> bool:
    """Whether a hint comes from a `type` statement."""
    return type(hint) is _ALIAS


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
    if sys.version_info >= (3, 14):
        return inspect.signature(
            function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
        )
    else:
        return inspect.signature(function, follow_wrapped=follow_wrapped)


def annotations_of(owner: Any) -> dict[str, Any]:
    """Returns the annotations of a class or function. Unknown names stay forward references."""
    if sys.version_info >= (3, 14):
        found = inspect.get_annotations(owner, format=Format.FORWARDREF)
        return {
            name: hint.evaluate(format=Format.STRING) if has_scope(hint) else hint
            for name, hint in found.items()
        }
    else:
        return inspect.get_annotations(owner)


def has_scope(hint: Any) -> bool:
    """Whether a hint is a forward reference that holds the variables around its annotation."""
    return isinstance(hint, typing.ForwardRef) and any(
        getattr(hint, name, None) is not None for name in ("__globals__", "__cell__", "__owner__")
    )
