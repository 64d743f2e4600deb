"""Inspects classes and annotations, to choose the encoding of their values.

`msgspec.inspect` cannot do this: it drops the arguments of `deque[int]`, and refuses the unions
that models may have.
"""

from __future__ import annotations

import dataclasses
import datetime
import enum
import sys
import types
import typing
from abc import ABCMeta
from collections import Counter, OrderedDict, abc, defaultdict, deque
from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Any, Literal, NamedTuple, TypeVar

import msgspec

from otp.core.hints.class_caches import recent
from otp.core.hints.reading import without_alias
from otp.values import aliases, arrays, models

Kind = Literal[
    "other", "union", "items", "tuple", "map", "record",
    "time", "text", "deque", "special map", "array", "scalar", "model", "added",
]  # fmt: skip
NATIVE = frozenset({"other", "union", "items", "tuple", "map", "record"})
"""The kinds that are left to msgspec, apart from what they contain."""
TYPES_MAX = 4096
"""The size of the caches, and of a search through a type that expands for ever."""

_KINDS: dict[Any, Kind] = {
    datetime.datetime: "time",
    datetime.time: "time",
    deque: "deque",
    Counter: "special map",
    OrderedDict: "special map",
    defaultdict: "special map",
    dict: "map",
    abc.Mapping: "map",
    abc.MutableMapping: "map",
    tuple: "tuple",
    list: "items",
    set: "items",
    frozenset: "items",
    abc.Collection: "items",
    abc.Sequence: "items",
    abc.MutableSequence: "items",
    abc.Set: "items",
    abc.MutableSet: "items",
}
_WRAPPERS = (typing.Annotated, typing.Final, typing.Required, typing.NotRequired)


class AddedType(NamedTuple):
    """The arguments of `add_type`."""

    encoded_as: Any
    dump: Callable[[Any], Any]
    load: Callable[[Any], Any]


added: dict[type, AddedType] = {}


def add_type[T](
    cls: type[T], form: Any, *, dump: Callable[[T], Any], load: Callable[[Any], T]
) -> None:
    """Lets actors save the objects of a class, and send them to other nodes::

        otp.add_type(Fraction, str, dump=str, load=Fraction)

    `dump` converts an object to the supported type `form`, and `load` converts it back wherever
    `cls` is the annotation. Both the caller and the actor need the registration, so put it in a
    module that both import. Raises TypeError if `cls` is supported already.
    """
    if not (isinstance(cls, type) and callable(dump) and callable(load)):
        raise TypeError("add_type: write add_type(Class, str, dump=function, load=function)")
    if cls not in added and not is_unknown(cls):
        raise TypeError(f"add_type: {cls.__name__} is supported already; remove this call")
    added[cls] = AddedType(form, dump, load)
    kind_of.cache_clear()
    _cached_info.cache_clear()


def is_unknown(cls: type) -> bool:
    """Whether neither this package nor msgspec has an encoding for a class."""
    info = msgspec.inspect
    return kind_of(cls) == "other" and isinstance(info.type_info(cls), info.CustomType)


@recent(TYPES_MAX)
def kind_of(cls: Any) -> Kind:
    """Returns the kind of encoding that the objects of a class have."""
    if cls in added:
        return "added"
    if cls in _KINDS or issubclass(cls, enum.Enum):
        return _KINDS.get(cls, "other")
    if models.is_model(cls):
        return "model"
    if arrays.is_array(cls):
        return "array"
    if arrays.is_scalar(cls):
        return "scalar"
    paths = getattr(sys.modules.get("pathlib"), "PurePath", ())
    if issubclass(cls, paths) or cls.__module__ == "ipaddress":
        return "text"
    return "other" if field_names(cls) is None else "record"


@recent(TYPES_MAX)
def field_names(cls: Any) -> dict[str, str] | None:
    """Returns the fields of a record class, each with its name in msgpack. Else None."""
    if issubclass(cls, msgspec.Struct):
        return dict(zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True))
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        return {name: name for name in cls._fields}
    if issubclass(cls, dict) and hasattr(cls, "__total__"):
        return {name: name for name in sorted(cls.__required_keys__ | cls.__optional_keys__)}
    if hasattr(cls, "__attrs_attrs__"):
        return {field.name: field.name for field in cls.__attrs_attrs__}
    if dataclasses.is_dataclass(cls):
        return {field.name: field.name for field in dataclasses.fields(cls)}
    return None


class TypeInfo:
    """Describes an annotation's class and parts. Parts are found lazily, as they may recurse."""

    def __init__(self, annotation: Any) -> None:
        self.hint = _unwrapped(annotation)
        self.cls: Any = typing.get_origin(self.hint) or self.hint
        self.kind: Kind = "other"
        if self.cls is typing.Union or self.cls is types.UnionType:
            self.kind = "union"
        elif self.cls is tuple and typing.get_args(self.hint)[-1:] in ((), (...,)):
            self.kind = "items"
        elif isinstance(self.cls, type):
            self.kind = kind_of(self.cls)

    @cached_property
    def arguments(self) -> list[TypeInfo]:
        """The members of a union, the items, keys and values of a container, or an added type."""
        given = typing.get_args(self.hint)
        match self.kind:
            case "union" | "tuple":
                return list(map(type_info_of, given))
            case "items" | "deque":
                return [type_info_of(given[0] if given else Any)]
            case "map" | "special map":
                return list(map(type_info_of, (*given, Any, Any)[:2]))
            case "added":
                return [type_info_of(added[self.cls].encoded_as)]
        return []

    @cached_property
    def fields(self) -> dict[str, TypeInfo]:
        """The fields of a record or a model, by their names in msgpack."""
        if self.kind == "model":
            return {name: type_info_of(hint) for name, hint in models.field_types(self.cls).items()}
        if self.kind != "record":
            return {}
        try:
            hints = _field_types(self.hint)
        except Exception:  # an annotation can raise anything, which msgspec reports
            return {}
        names = field_names(self.cls) or {}
        return {saved: type_info_of(hints.get(name, Any)) for name, saved in names.items()}

    @cached_property
    def input_paths(self) -> aliases.Paths:
        """The aliases of a model or a pydantic dataclass."""
        return aliases.of_fields(self.cls)

    @cached_property
    def record_paths(self) -> dict[frozenset[str], aliases.Paths]:
        """The aliases of the records inside a model or a pydantic dataclass."""
        has_records = any(part.kind == "record" for path, part in self.walk() if path)
        return aliases.of_records(self.cls) if has_records else {}

    @cached_property
    def has_record_aliases(self) -> bool:
        """Whether this type or a type within it has `record_paths`."""
        return any(
            part.record_paths
            for _, part in self.walk()
            if part.kind == "model" or part.is_pydantic_dataclass
        )

    @cached_property
    def has_hooks(self) -> bool:
        """Whether a record in this type runs code of its own once it is built."""
        return any(models.has_hooks(part.cls) for _, part in self.walk() if part.kind == "record")

    @cached_property
    def has_untyped_parts(self) -> bool:
        """Whether a part has no annotation that says how it is read, as under `Any`."""
        return any(
            part.hint in (Any, object)
            or (part.kind == "model" and part.cls.model_config.get("extra") == "allow")
            for _, part in self.walk()
        )

    @cached_property
    def is_pydantic_dataclass(self) -> bool:
        """Whether this is a record that msgspec would build without its defaults and rules."""
        return self.kind == "record" and models.is_dataclass(self.cls)

    @cached_property
    def has_native_fields(self) -> bool:
        """Whether msgspec alone can build each field of a record."""
        fields = self.fields.values()
        return self.is_native and not any(field.pydantic_dataclasses for field in fields)

    @cached_property
    def stand_in(self) -> Any:
        """The annotation of a pydantic dataclass for msgspec: see `for_msgspec`."""
        try:
            msgspec.msgpack.Decoder(self.hint)
        except TypeError:
            base: Any = ABCMeta(self.cls.__name__, (), {})
            base.register(self.cls)
            return base
        return self.hint

    @cached_property
    def pydantic_dataclasses(self) -> list[TypeInfo]:
        """The pydantic dataclasses in this type, outside any model."""
        return [part for _, part in self.walk(into_models=False) if part.is_pydantic_dataclass]

    @property
    def is_model_time(self) -> bool:
        """Whether this is `AwareDatetime` or the like, which only a model understands."""
        is_pydantic = isinstance(self.cls, type) and self.cls.__module__ == "pydantic.types"
        return is_pydantic and self.cls.__name__.endswith("Datetime")

    @cached_property
    def is_native(self) -> bool:
        """Whether msgspec handles all values of this type by itself."""
        return all(part.kind in NATIVE and not part.is_model_time for _, part in self.walk())

    def walk(
        self, *, into_models: bool = True, into_pydantic_dataclasses: bool = True
    ) -> Iterator[tuple[str, TypeInfo]]:
        """Yields this type and once each type within it, with the fields that lead there."""
        todo = deque([("", self)])
        seen: set[TypeInfo] = set()
        while todo and len(seen) < TYPES_MAX:
            path, info = todo.popleft()
            if info in seen:
                continue
            seen.add(info)
            yield path, info
            todo += ((path, part) for part in info.arguments)
            if info.is_pydantic_dataclass and not into_pydantic_dataclasses:
                continue
            if into_models or info.kind != "model":
                todo += ((f"{path}.{name}", part) for name, part in info.fields.items())


_cached_info = recent(TYPES_MAX)(TypeInfo)


def type_info_of(annotation: Any) -> TypeInfo:
    """Returns the description of an annotation."""
    try:
        return _cached_info(annotation)
    except TypeError:  # the extras of `Annotated` may have no hash
        return TypeInfo(annotation)


def has_pydantic_dataclass(annotation: Any) -> bool:
    """Whether a type has a pydantic dataclass outside any model."""
    if "pydantic.dataclasses" not in sys.modules:  # spares most programs the lookup
        return False
    return bool(type_info_of(annotation).pydantic_dataclasses)


def for_msgspec(annotation: Any) -> Any:
    """Hides the fields of pydantic dataclasses that msgspec refuses, such as a union of records.

    msgspec then only checks the class of the finished object, as it does for a model.
    """
    if not has_pydantic_dataclass(annotation):
        return annotation
    info = type_info_of(annotation)
    if info.is_pydantic_dataclass:
        return annotation if info.stand_in is info.hint else info.stand_in
    if all(part.stand_in is part.hint for part in info.pydantic_dataclasses):
        return annotation
    arguments = tuple(map(for_msgspec, typing.get_args(info.hint)))
    generic = typing.Union if info.kind == "union" else info.cls
    return generic[arguments] if arguments else annotation


def _unwrapped(hint: Any) -> Any:
    hint = without_alias(hint)
    if typing.get_origin(hint) in _WRAPPERS:
        return _unwrapped(typing.get_args(hint)[0])
    if isinstance(hint, TypeVar):
        return _unwrapped(hint.__bound__ or Any)
    return _unwrapped(hint.__supertype__) if isinstance(hint, typing.NewType) else hint


def _field_types(record: Any) -> dict[str, Any]:
    """Returns the annotations of a record, with the arguments of generic classes filled in."""
    cls = typing.get_origin(record) or record
    given = dict(zip(getattr(cls, "__parameters__", ()), typing.get_args(record), strict=False))
    written = typing.get_type_hints(cls)
    hints = dict(written)
    for base in vars(cls).get("__orig_bases__", cls.__bases__):
        if (info := TypeInfo(base)).kind == "record":
            inherited = typing.get_type_hints(info.cls)
            filled = _field_types(base)
            hints |= {n: filled[n] for n in inherited if inherited[n] == written.get(n)}
    return {name: _filled(hint, given) for name, hint in hints.items()}


def _filled(hint: Any, given: dict[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return given.get(hint, hint)
    if given and typing.get_origin(hint) and (variables := getattr(hint, "__parameters__", ())):
        return hint[tuple(given.get(one, one) for one in variables)]
    return hint
