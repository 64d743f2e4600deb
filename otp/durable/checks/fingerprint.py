"""Describes how a class reads its data, so that an unchanged class needs no check.

The fingerprint covers the version, the types of all fields and arguments, and the application's
code that runs while they are loaded: `upgrade`, validators, and the functions that these name. It
leaves out the bodies of the durable methods, and the code of libraries.
"""

from __future__ import annotations

import enum
import inspect
import re
import sys
import typing
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from hashlib import sha256
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

import msgspec

from otp.core.hints.reading import annotations_of, without_alias
from otp.durable.classes.fields import fields_of
from otp.durable.fit_record import Names
from otp.values import models
from otp.values.type_info import TypeInfo, added, type_info_of
from otp.worker.methods import methods_of

PARTS_MAX = 100_000
"""Ends the walk through a huge constant that an upgrade uses."""
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")
_SCALARS = (str, bytes, int, float, bool, type(None))
_STRUCT_OPTIONS = ("tag", "tag_field", "array_like", "forbid_unknown_fields", "omit_defaults")


def field_names_of(cls: Any) -> Names:
    """Returns the fields of a class, and of the records in its fields and arguments."""
    names = {f"{cls.__name__}.{name}" for name in fields_of(cls)}
    for shape in _shapes_of(cls):
        names.update(f"{shape.cls.__name__}.{name}" for name in shape.fields)
    return frozenset(names)


def fingerprint_of(cls: Any) -> str:
    """Returns a text that is the same in every process with this class."""
    methods = methods_of(cls).values()
    todo: list[Any] = [
        cls._otp_version,
        fields_of(cls),
        [(one.name, one.names, one.required, _arguments(one.hints)) for one in methods],
        [(shape.hint, [*shape.fields]) for shape in _shapes_of(cls)],
        getattr(cls, "_otp_upgrade", None),
    ]
    package = cls.__module__.partition(".")[0]
    hash = sha256()
    seen = {id(cls)}
    for part in todo:  # grows meanwhile, so the walk is breadth-first
        if type(part) in _SCALARS:
            hash.update(f"{part!a},".encode())
            continue
        if issubclass(type(part), type | FunctionType):
            hash.update(part.__qualname__.encode())
            if id(part) in seen:
                continue
            seen.add(id(part))
        try:
            inner = _parts_of(part, package)
        except Exception:  # a global may be a lazy proxy, which must not keep a shard from starting
            inner = []
        hash.update(b"(%d" % len(inner))
        todo += inner[: PARTS_MAX - len(todo)]
    return hash.hexdigest()[:32]


def _arguments(hints: dict[str, Any]) -> dict[str, Any]:
    return {name: hint for name, hint in hints.items() if name != "return"}


def _shapes_of(cls: Any) -> Iterator[TypeInfo]:
    hints = [*fields_of(cls).values()]
    for method in methods_of(cls).values():
        hints += _arguments(method.hints).values()
    for hint in hints:
        yield from (shape for _, shape in type_info_of(hint).walk())


def _parts_of(value: Any, package: str) -> list[Any]:
    """Returns what a value consists of. `package` is that of the durable class."""
    if (origin := typing.get_origin(value)) is not None:
        return [origin, *typing.get_args(value)]
    match value:
        case enum.Enum():
            return [value.value]
        case list() | tuple():
            return [*value]
        case dict():
            return [*value.items()]
        case set() | frozenset():
            return sorted(value, key=_text)
        case type():
            return _parts_of_class(value, package)
        case FunctionType():
            return _parts_of_function(value, package)
        case CodeType():
            return [value.co_code, value.co_names, value.co_consts]
        case MethodType() | classmethod() | staticmethod():
            return [value.__func__]
        case partial():
            return [value.func, value.args, value.keywords]
        case msgspec.Meta() | re.Pattern():
            return [_text(value)]
    kind = type(value)
    if kind.__name__ == "TypeAliasType":
        return [_text(without_alias(value))]  # as text, since it may contain itself
    if kind.__module__.startswith(("annotated_types", "pydantic.")):  # constraints and validators
        return [_text(value), getattr(value, "func", None)]
    return [kind.__qualname__, inspect.getattr_static(value, "__wrapped__", None)]


def _parts_of_class(cls: Any, package: str) -> list[Any]:
    parts: list[Any] = [added.get(cls), getattr(cls, "__required_keys__", None)]
    if issubclass(cls, enum.Enum):
        parts += cls
    elif issubclass(cls, msgspec.Struct):
        parts += [getattr(cls.__struct_config__, name) for name in _STRUCT_OPTIONS]
        parts.append([one is msgspec.NODEFAULT for one in cls.__struct_defaults__])
    elif models.is_model(cls) or models.is_dataclass(cls):
        parts.append(models.config_of(cls))
        for field in models.declared_fields(cls).values():
            parts.append((field.is_required(), field.validation_alias, field.metadata))
    for base in cls.__mro__:
        if _is_own(base.__module__, package):
            parts.append(annotations_of(base) or None)
            code = (FunctionType, classmethod, staticmethod)
            own = sorted(vars(base).items())
            # `__annotate_func__` captures the whole class, with its line number.
            parts += [one for name, one in own if isinstance(one, code) and "__annot" not in name]
    return parts


def _parts_of_function(function: FunctionType, package: str) -> list[Any]:
    # Only the presence of defaults counts: one such as `datetime.now()` differs at each start.
    parts: list[Any] = [len(function.__defaults__ or ()), [*(function.__kwdefaults__ or ())]]
    parts.append(vars(function).get("__wrapped__"))
    if not _is_own(function.__globals__.get("__name__", ""), package):
        return parts
    names = sorted(_names_in(function.__code__))
    used = [function.__globals__.get(name) for name in names]
    for module in [one for one in used if type(one) is ModuleType]:
        if _is_own(module.__name__, package):
            used += [vars(module).get(name) for name in names]
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # it is empty
            used.append(cell.cell_contents)
    return [*parts, function.__code__, *used]


def _names_in(code: CodeType) -> set[str]:
    inner = (_names_in(one) for one in code.co_consts if isinstance(one, CodeType))
    return {name for name in code.co_names if not name.startswith("__")}.union(*inner)


def _is_own(module: str, package: str) -> bool:
    """Whether a module belongs to the application, which may itself be installed."""
    top = module.partition(".")[0]
    if top == package:
        return True
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return top != "otp" and top not in sys.stdlib_module_names and "-packages/" not in file


def _text(value: Any) -> str:
    return _ADDRESS.sub("", repr(value))
