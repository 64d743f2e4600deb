"""Carries an exception to another process, for servers, actors and tasks.

An exception travels in two encodings. Its pickle is exact, but only processes of the same node and
user accept it. Its description has the names of its classes, and the fields that are plain or have
an encoding in `values.tagged`. To read that, a process imports none of the user's modules, and runs
no constructor of the user's classes. Only pydantic's ValidationError is built by its library, since
it has no fields that could be set.
"""

from __future__ import annotations

import functools
import itertools
import pickle
import sys
import traceback
from collections.abc import Iterator
from contextlib import suppress
from types import MemberDescriptorType
from typing import Any, cast

import msgspec

from otp.core import msgpack_check, pickling
from otp.core.errors import OtpError
from otp.core.imports import late_imports
from otp.core.pickled import Pickled

LINKED_MAX = 20
"""An exception brings so many causes of causes."""
TEXT_CHARS_MAX = 64 * 1024
"""Longer texts and tracebacks are cut in a description."""
FIELD_BYTES_MAX = 1024 * 1024
"""A description leaves out larger fields."""
REPORTS_MAX = 16
"""How many reported causes of a failed import are remembered."""
_IMMUTABLE_TYPE = 1 << 8
"""The flag of the classes that are written in C."""
_PYDANTIC = ("pydantic_core._pydantic_core", "ValidationError")


class Validation(msgspec.Struct):
    """The content of pydantic's ValidationError. `errors` is what its `errors()` returns."""

    title: str
    errors: list[dict[str, Any]]
    hides_input: bool


class Raised(msgspec.Struct, omit_defaults=True):
    """A serialized exception, with related ones such as its cause.

    `classes` are its class and the bases, each as (module, name). `arguments` is None if they are
    not plain. `members` are those of an exception group. msgpack turns tuples into lists, so
    `tuples` says which were tuples, by their positions in `_sequences([arguments, fields])`.
    `objects` has the fields that are not plain, and such arguments under the name "args".
    """

    classes: list[tuple[str, str]]
    text: str
    arguments: list[Any] | None = None
    fields: dict[str, Any] = {}
    pickled: bytes = b""
    members: list[Raised] = []
    cause: Raised | None = None
    context: Raised | None = None
    context_is_cause: bool = False
    hides_context: bool = False
    traceback: str = ""
    tuples: list[int] = []
    validation: Validation | None = None
    objects: dict[str, bytes] = {}


def text_of(error: BaseException) -> str:
    """Returns the text of an exception, also if its `__str__` is broken."""
    try:
        return _encodable(str(error))
    except Exception:  # it must not hide the exception
        return "(no text: its __str__ raised)"


def _import_tagged() -> Any:
    """Returns `values.tagged`, or None after reporting why it cannot be imported.

    Raising that error would replace the exception that is on its way.
    """
    try:
        return late_imports.tagged_loader()
    except (ImportError, OSError) as error:  # such as too many open files
        _report_lost_attributes(f"{type(error).__name__}: {error}")
        return None


@functools.lru_cache(maxsize=REPORTS_MAX)  # each cause is reported once
def _report_lost_attributes(cause: str) -> None:
    text = "otp: exceptions from or to other processes keep only their plain attributes"
    with suppress(OSError, ValueError):  # stderr is closed
        print(f"{text}, since otp cannot load its encodings: {cause}", file=sys.stderr)


def _encodable(text: str) -> str:
    return text.encode(errors="replace").decode()


# ---------------------------------------------------------------- in the process that raised it


def pack(error: BaseException, *, pickles: bool, objects: bool = True) -> Raised:
    """Describes an exception. `pickles`: the receiver accepts pickles of this process.

    Without `objects`, the description has only plain fields.
    """
    raised = _pack(error, pickles, _Objects(FIELD_BYTES_MAX if objects else 0), ())
    if error.__traceback__ is not None:
        lines = "".join(traceback.format_exception(error))
        raised.traceback = _encodable(lines[-TEXT_CHARS_MAX:])
    return raised


class _Objects:
    """Encodes an exception's non-primitive fields, in `room` bytes that its causes share."""

    def __init__(self, room: int) -> None:
        self._room = room

    def add(self, raised: Raised, name: str, value: Any) -> None:
        if (tagged := _import_tagged()) and (data := tagged.dump(value, self._room)) is not None:
            raised.objects[name] = data
            self._room -= len(data)


def _pack(
    error: BaseException, pickles: bool, objects: _Objects, outer: tuple[BaseException, ...]
) -> Raised:
    outer = (*outer, error)

    def linked(other: BaseException | None) -> Raised | None:
        is_circle = any(other is one for one in outer)
        if other is None or is_circle or len(outer) > LINKED_MAX:
            return None
        return _pack(other, pickles, objects, outer)

    bases = [cls for cls in type(error).__mro__ if issubclass(cls, BaseException)]
    fields, arguments = _fields(error), list(error.args)
    raised = Raised(
        classes=[(cls.__module__, cls.__qualname__) for cls in bases],
        text=text_of(error)[:TEXT_CHARS_MAX],
        arguments=arguments if _is_plain(arguments) else None,
        fields={name: value for name, value in fields.items() if _is_plain(value)},
        cause=linked(error.__cause__),
        context_is_cause=error.__context__ is error.__cause__,
        hides_context=error.__suppress_context__,
    )
    if not raised.context_is_cause:
        raised.context = linked(error.__context__)
    if isinstance(error, BaseExceptionGroup):
        raised.members = [_pack(member, pickles, objects, outer) for member in error.exceptions]
        raised.arguments = [_encodable(error.message)]
    sequences = _sequences([raised.arguments, raised.fields])
    raised.tuples = [at for at, one in enumerate(sequences) if type(one) is tuple]
    if raised.classes[0] == _PYDANTIC:
        try:
            raised.validation = _describe_validation(error)
        except Exception:  # a broken `__str__` of an input must not hide the exception
            raised.validation = None
    if pickles:
        raised.pickled = _pickle(error, fields)
    if not raised.pickled:
        for name, value in fields.items():
            if name not in raised.fields:
                objects.add(raised, name, value)
        if raised.arguments is None:
            objects.add(raised, "args", arguments)
    return raised


def _sequences(value: Any) -> Iterator[Any]:
    """Yields the lists and tuples in a plain value, each before those that it contains."""
    if isinstance(value, dict):
        for part in value.values():
            yield from _sequences(part)
    elif isinstance(value, list | tuple):
        yield value
        for part in value:
            yield from _sequences(part)


def _describe_validation(error: Any) -> Validation | None:
    """Returns None if it is too large."""
    hides_input = ", input_value=" not in str(error)  # `hide_input_in_errors` has no getter
    errors = error.errors(include_url=False)
    size = 0
    for detail in errors:
        detail["input"] = None if hides_input else _plain_or_text(detail["input"])
        if "ctx" in detail:
            detail["ctx"] = {name: _plain_or_text(value) for name, value in detail["ctx"].items()}
        size += len(msgspec.msgpack.encode(detail))
        if size > FIELD_BYTES_MAX:
            return None
    return Validation(error.title, errors, hides_input)


def _plain_or_text(value: Any) -> Any:
    return value if _is_plain(value) else _encodable(str(value)[:TEXT_CHARS_MAX])


def _fields(error: BaseException) -> dict[str, Any]:
    """Returns the attributes, also those in slots, such as the `filename` of an OSError."""
    names = [
        name
        for cls in type(error).__mro__
        if cls is not BaseExceptionGroup
        for name, member in vars(cls).items()
        if isinstance(member, MemberDescriptorType) and not name.startswith("__")
        if (cls, name) != (AttributeError, "obj")  # it could be the whole server
    ]
    slots = {name: value for name in names if (value := getattr(error, name, None)) is not None}
    return slots | vars(error)


def _is_plain(value: Any) -> bool:
    """Whether msgpack has room for a value, and returns it. A tuple may become a list."""
    data = msgpack_check.encoded(value)
    return data is not None and len(data) <= FIELD_BYTES_MAX and msgpack_check.is_plain(value)


def _pickle(error: BaseException, fields: dict[str, Any]) -> bytes:
    """Returns the first pickle that gives the exception back, or b"" if there is none.

    Python's own way calls `__init__` with `args`, which is wrong for most classes that have one.
    A group is only its class and its fields here, since each of its members is packed by itself.
    """
    fields = {name: value for name, value in fields.items() if _dumps(value)}
    if isinstance(error, BaseExceptionGroup):
        return _dumps((type(error), None, fields))
    encodings = [
        (error, error.args, fields),
        (type(error), error.args, fields),
        (error, None, fields),
    ]
    if type(error).__reduce__ in (BaseException.__reduce__, OSError.__reduce__):
        encodings[:2] = encodings[1], encodings[0]
    for encoding in encodings:
        if (data := _dumps(encoding)) and _gives_back(data, error):
            return data
    return b""


def _dumps(value: Any) -> bytes:
    """Pickles a value. Returns b"" if it cannot be pickled, or not unpickled.

    A value with a handle is left out too, since a handle cannot reach every caller.
    """
    try:
        packed = pickling.refer(value)[0]
        pickling.loads(packed)
        data = packed if isinstance(packed, bytes) else pickle.dumps(packed, 5)
    except Exception:  # both run code of the user
        return b""
    return b"" if pickling.has_handle(data) else data


def _gives_back(data: bytes, error: BaseException) -> bool:
    back = _unpickle(data, [])
    if type(back) is not type(error):
        return False
    # The text of an object without `__repr__` has its address.
    return text_of(back) == text_of(error) or " at 0x" in text_of(error)


# ---------------------------------------------------------------- in the process that receives it


def unpack(raised: Raised, *, trusted: bool, where: str) -> Exception:
    """Returns the exception, with its traceback as a note. `where` is the heading of the note.

    Only with `trusted` is anything unpickled. If this process does not have the class, the result
    is an OtpError, and also of the nearest base class that it has.
    """
    error = restore(raised, trusted=trusted)
    if not isinstance(error, Exception):
        error = _stand_in(raised, [])
    if raised.traceback:
        notes = vars(error).get("__notes__")
        note = f"\n{where}:\n{raised.traceback}"
        vars(error)["__notes__"] = [*notes, note] if isinstance(notes, list) else [note]
    return error


def restore(raised: Raised, *, trusted: bool) -> BaseException:
    """Returns the exception as it was raised: without a note, and also if it is no `Exception`."""
    members = [restore(member, trusted=trusted) for member in raised.members]
    group = [*(raised.arguments or ()), members] if members else []
    error = _unpickle(raised.pickled, group) if trusted and raised.pickled else None
    if error is None:
        error = _from_description(raised, group)
    cause = raised.cause and restore(raised.cause, trusted=trusted)
    context = raised.context and restore(raised.context, trusted=trusted)
    # A frozen dataclass refuses an ordinary assignment.
    BaseException.__setattr__(error, "__cause__", cause)
    BaseException.__setattr__(error, "__context__", cause if raised.context_is_cause else context)
    BaseException.__setattr__(error, "__suppress_context__", raised.hides_context)
    return error


def _unpickle(data: bytes, group: list[Any]) -> BaseException | None:
    """Returns None if this process cannot load it. `group` has the arguments of a group."""
    try:
        encoding = pickling.loads(data)
        error, arguments, fields = encoding.load() if isinstance(encoding, Pickled) else encoding
        if isinstance(error, type):
            return _create(error, group or arguments, fields)
        return _restore(error, arguments, fields)
    except Exception:  # such as a module that is missing here
        return None


def _from_description(raised: Raised, group: list[Any]) -> BaseException:
    if raised.tuples:
        plain = [raised.arguments, raised.fields]
        arguments, fields = _with_tuples(plain, set(raised.tuples), itertools.count())
        raised = msgspec.structs.replace(raised, arguments=arguments, fields=fields)
    if raised.objects:
        raised = _with_objects(raised)
    if raised.validation is not None:
        # pydantic may not be imported here, or may refuse the data.
        with suppress(KeyError, TypeError, ValueError):
            error = _validation_error(raised.validation)
            return _restore(error, raised.arguments, _plain_fields(raised))
    classes = [loaded_class(module, name) for module, name in raised.classes]
    if classes and classes[0] is not None:
        arguments = group or ([raised.text] if raised.arguments is None else raised.arguments)
        try:
            error = _create(classes[0], arguments, _plain_fields(raised))
            str(error)  # it may need a field that did not arrive
        except Exception:  # or the class is written in C, and has a constructor of its own
            return _stand_in(raised, classes)
        return error
    return _stand_in(raised, classes)


def _with_objects(raised: Raised) -> Raised:
    """Adds the objects that this process can read to the fields and the arguments."""
    if (tagged := _import_tagged()) is None:
        return raised
    found = ((name, tagged.load(data)) for name, data in raised.objects.items())
    fields = {name: value for name, value in found if value is not msgspec.UNSET}
    arguments = fields.pop("args", raised.arguments)
    return msgspec.structs.replace(raised, arguments=arguments, fields=raised.fields | fields)


def _with_tuples(value: Any, tuples: set[int], positions: Iterator[int]) -> Any:
    """Restores the tuples in a plain value. It counts in the order of `_sequences`."""
    if isinstance(value, dict):
        return {key: _with_tuples(part, tuples, positions) for key, part in value.items()}
    if isinstance(value, list | tuple):
        kind = tuple if next(positions) in tuples else list
        return kind([_with_tuples(part, tuples, positions) for part in value])
    return value


def _validation_error(validation: Validation) -> BaseException:
    core = sys.modules[_PYDANTIC[0]]
    errors = [
        {**detail, "type": _error_type(core, detail), "loc": tuple(detail["loc"])}
        for detail in validation.errors
    ]
    create = core.ValidationError.from_exception_data
    return cast(BaseException, create(validation.title, errors, hide_input=validation.hides_input))


def _error_type(core: Any, error: dict[str, Any]) -> Any:
    """Returns the name of pydantic's own type if that gives the same message, or a custom type."""
    with suppress(KeyError, TypeError, ValueError):
        if core.PydanticKnownError(error["type"], error.get("ctx")).message() == error["msg"]:
            return error["type"]
    # The message is complete. As a template, it could grow exponentially with its context.
    context = None if "{" in error["msg"] else error.get("ctx")
    return core.PydanticCustomError(error["type"], error["msg"], context)


def _plain_fields(raised: Raised) -> dict[str, Any]:
    """Returns the fields that another node may set."""
    fields = raised.fields.items()
    return {name: value for name, value in fields if name == "__notes__" or name[:2] != "__"}


def loaded_class(module: str, name: str) -> type[BaseException] | None:
    """Returns the class of exceptions with this name, if this process has imported it."""
    found = msgpack_check.loaded(module, name)
    return found if isinstance(found, type) and issubclass(found, BaseException) else None


def _create(cls: type[BaseException], arguments: Any, fields: dict[str, Any]) -> BaseException:
    """Creates an exception without a call of its own `__new__` or `__init__`."""
    built_in: Any = cls
    while not built_in.__flags__ & _IMMUTABLE_TYPE:
        built_in = built_in.__base__
    is_group = issubclass(cls, BaseExceptionGroup)
    error = built_in.__new__(cls, *arguments) if is_group else built_in.__new__(cls)
    return _restore(error, arguments, fields)


def _restore(error: BaseException, arguments: Any, fields: dict[str, Any]) -> BaseException:
    if arguments is not None:
        BaseException.__setattr__(error, "args", tuple(arguments))
    for name, value in fields.items():
        if isinstance(getattr(type(error), name, None), MemberDescriptorType):
            BaseException.__setattr__(error, name, value)
        else:
            vars(error)[name] = value
    return error


def _stand_in(raised: Raised, classes: list[type[BaseException] | None]) -> Exception:
    """Returns an OtpError that is also of the first of these classes that allows it."""
    name = raised.classes[0][1].rpartition(".")[2] if raised.classes else "Exception"
    text = f"{name}: {raised.text}"
    for base in classes:
        if base is not None and issubclass(base, Exception):
            with suppress(TypeError, ValueError):  # a final class, or a group without members
                return _make_stand_in(base, (text,), _plain_fields(raised))
    return OtpError(text)


def _make_stand_in(base: type, arguments: Any, fields: dict[str, Any]) -> Exception:
    return cast(Exception, _create(_stand_in_class(base), arguments, fields))


@functools.cache
def _stand_in_class(base: type) -> type[OtpError]:
    if issubclass(OtpError, base):
        return OtpError

    def reduce(self: Exception) -> tuple[Any, ...]:
        return _make_stand_in, (base, self.args, _fields(self))

    bases = (base,) if issubclass(base, OtpError) else (OtpError, base)
    methods = {"__str__": Exception.__str__, "__repr__": Exception.__repr__, "__reduce__": reduce}
    return type(f"Remote{base.__name__}", bases, methods)
