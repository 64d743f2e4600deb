"""Takes pydantic 2 models apart for `encode`, and rebuilds them for `decode`.

Encoding starts in `ValueEncoder._model`. This module never imports pydantic, since any program that
has a model has already done so.

A model is a map by field name, like a dataclass, so aliases can change without affecting saved
data. Each nested model has its own map, which is complete by itself.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import deque
from collections.abc import Callable, Container, Iterable
from typing import Any, get_args

import msgspec

from otp.core.msgpack_check import encoded
from otp.values.errors import field_step, item_step, mismatch

UNSET = "otp.unset"
"""Lists the fields that nobody has set. Without it, a partial update would overwrite data."""
_EXTRA = "otp.extra."
"""The prefix of an extra field that has the name of a declared one, which an alias allows."""


def is_model(cls: type) -> bool:
    """Whether this is the class of a model."""
    return hasattr(cls, "__pydantic_root_model__")


def is_dataclass(cls: Any) -> bool:
    """Whether this is a dataclass of pydantic. It is encoded like any other dataclass."""
    return hasattr(cls, "__dataclass_fields__") and "__pydantic_validator__" in vars(cls)


def declared_fields(cls: Any) -> dict[str, Any]:
    """Returns the `FieldInfo` of each field of a model or a pydantic dataclass."""
    if not is_model(cls) and not cls.__pydantic_complete__:
        sys.modules["pydantic.dataclasses"].rebuild_dataclass(cls, raise_errors=False)
    fields: dict[str, Any] = cls.model_fields if is_model(cls) else cls.__pydantic_fields__
    return fields


def config_of(cls: Any) -> Any:
    """Returns the `ConfigDict` of a model or a pydantic dataclass."""
    return cls.model_config if is_model(cls) else getattr(cls, "__pydantic_config__", {})


def is_root(cls: Any) -> bool:
    """Whether a model is a `RootModel`, whose encoding is that of its only field."""
    return bool(getattr(cls, "__pydantic_root_model__", False))


def is_secret(cls: Any) -> bool:
    """Whether this is a class such as `SecretStr`, which pydantic serialises as asterisks."""
    return hasattr(cls, "get_secret_value")


def field_types(cls: Any) -> dict[str, Any]:
    """Returns the annotations of a model's fields."""
    cls.model_rebuild(raise_errors=False)  # resolves classes that were defined after it
    return {name: field.annotation for name, field in cls.model_fields.items()}


def field_values(model: Any) -> dict[str, Any]:
    """Returns the declared and the extra fields, without cached properties."""
    own = vars(model)
    declared = {name: own[name] for name in type(model).model_fields if name in own}
    extra = (model.model_extra or {}).items()
    return declared | {_EXTRA + name if name in declared else name: part for name, part in extra}


def input_name(name: Any, aliased: Container[str]) -> Any:
    """Returns pydantic's name for a key of `field_values`, given the fields that have aliases."""
    if type(name) is str and name.removeprefix(_EXTRA) in aliased:
        return name.removeprefix(_EXTRA)
    return name


def has_hooks(cls: Any) -> bool:
    """Whether a record class has code that may change any field of a new object."""
    if is_dataclass(cls):
        decorators = cls.__pydantic_decorators__
        if decorators.model_validators or decorators.root_validators:
            return True
    return hasattr(cls, "__post_init__") or hasattr(cls, "__attrs_post_init__")


def has_validator(cls: Any, name: str) -> bool:
    """Whether a function validates, and may thereby convert, a field of a pydantic dataclass."""
    decorators = cls.__pydantic_decorators__
    for decorator in (*decorators.field_validators.values(), *decorators.validators.values()):
        if name in decorator.info.fields or "*" in decorator.info.fields:
            return True
    field = declared_fields(cls)[name]
    parts = [field.annotation, *field.metadata]
    for part in parts:  # grows meanwhile
        parts += get_args(part)
    return any(hasattr(part, "func") for part in parts)


def unset_fields(model: Any) -> list[str]:
    """Returns the fields that `exclude_unset` would leave out."""
    given = model.model_fields_set
    cls = type(model)
    return [] if is_root(cls) else [name for name in cls.model_fields if name not in given]


def serialized(model: Any, name: str, mode: str) -> Any:
    """Returns a field as the model's serialisers write it, or UNSET of msgspec if they do not."""
    options = {"mode": mode, "by_alias": False, "round_trip": True, "warnings": False}
    try:
        if is_dataclass(type(model)):
            return model.__pydantic_serializer__.to_python(model, include={name}, **options)[name]
        if is_root(type(model)):
            return model.model_dump(**options)
        return model.model_dump(include={name}, **options)[name]
    except ValueError, TypeError, KeyError:
        return msgspec.UNSET


def accepts_own_dump(record: Any) -> bool:
    """Whether a dataclass is valid as its serialisers write it, as one with `Json` is."""
    write = record.__pydantic_serializer__.to_python
    try:
        dumped = write(record, by_alias=True, round_trip=True, warnings=False)
        return bool(validated(type(record), dumped) == record)
    except Exception:  # validators and serialisers can raise anything
        return False


def drop_defaults(cls: Any, fields: dict[Any, Any], names: Iterable[str]) -> None:
    """Removes those of the named fields that have their default.

    pydantic does not validate defaults, and some would fail or change.
    """
    if is_model(cls) or is_dataclass(cls):
        declared = declared_fields(cls)
    else:
        declared = {
            field.name: field.default if hasattr(field.default, "default_factory") else field
            for field in (dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ())
        }
    for name in declared.keys() & fields.keys() & set(names):
        factory = declared[name].default_factory
        is_empty = factory in (list, dict, set) and not is_model(cls)
        default = encoded(factory() if is_empty else declared[name].default)
        if default is not None and default == encoded(fields[name]):
            del fields[name]


def restore_unset(value: Any, plain: Any) -> None:
    """Marks the fields that were saved as unset, in all models of a value."""
    pairs: Iterable[tuple[Any, Any]] = ()
    if is_root(type(value)):
        pairs = [(value.root, plain)]
    elif isinstance(value, list | tuple | deque) and isinstance(plain, list | tuple):
        pairs = zip(value, plain, strict=False)
    elif isinstance(value, dict) and type(plain) is dict:
        pairs = zip(value.values(), plain.values(), strict=False)
    elif type(plain) is dict and is_model(type(value)):
        value.model_fields_set.difference_update(plain.get(UNSET, ()))
        pairs = [(part, plain.get(name)) for name, part in field_values(value).items()]
    elif type(plain) is dict:
        names = getattr(value, "__dataclass_fields__", ())
        pairs = [(getattr(value, name, None), plain.get(name)) for name in names]
    for part, encoding in pairs:
        restore_unset(part, encoding)


def unvalidated(cls: Any, fields: dict[str, Any]) -> Any:
    """Builds a pydantic dataclass with exactly these values, and defaults for the other fields."""
    values = dict(fields)
    for name, field in declared_fields(cls).items():
        if name in values:
            continue
        if field.is_required():
            raise mismatch(f"Object missing required field `{name}`")
        # Since pydantic 2.10, a factory may take the other fields.
        takes_data = getattr(field, "default_factory_takes_validated_data", False)
        options = {"validated_data": values} if takes_data else {}
        values[name] = field.get_default(call_default_factory=True, **options)
    record = object.__new__(cls)
    for name, value in values.items():
        object.__setattr__(record, name, value)
    if hasattr(record, "__post_init__"):
        record.__post_init__()
    return record


def timeless_validator(cls: Any, annotation: Any) -> Callable[[Any], Any]:
    """Returns a validator for a field of `cls` that takes `FutureDate` as any date, and so on."""

    def timeless(schema: Any) -> Any:
        if type(schema) in (list, tuple):
            return type(schema)(map(timeless, schema))
        if type(schema) is not dict:
            return schema
        if schema.get("type") in ("date", "datetime"):
            return {key: part for key, part in schema.items() if key != "now_op"}
        return {key: timeless(part) for key, part in schema.items()}

    # pydantic takes no `config` for a bare record.
    adapter = sys.modules["pydantic"].TypeAdapter(list[annotation], config=config_of(cls))
    validator = sys.modules["pydantic_core"].SchemaValidator(timeless(adapter.core_schema))
    return lambda given: validator.validate_python([given], strict=False)[0]


def validated(cls: Any, given: Any) -> Any:
    """Runs pydantic's validation. Raises SerializationError, whose text leaves out the input."""
    validate = cls.model_validate if is_model(cls) else cls.__pydantic_validator__.validate_python
    try:
        return validate(given, strict=False)  # a tuple arrives as a list, for example
    except sys.modules["pydantic_core"].ValidationError as error:
        first = error.errors()[0]
        steps = (item_step(at) if type(at) is int else field_step(at) for at in first["loc"])
        raise mismatch(first["msg"], "".join(steps)) from None
