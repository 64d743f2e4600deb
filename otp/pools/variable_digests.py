"""Makes digests of small global variables, so that a worker can compare them with the program's.

No code of the user may run. So this reads objects through built-in descriptors, and never calls
`isinstance`, which wakes lazy objects, or hashes a class, which calls its metaclass.
"""

import marshal
import os
import sys
from binascii import crc32
from contextlib import suppress
from enum import Enum
from types import FunctionType, GetSetDescriptorType, MemberDescriptorType, ModuleType
lazy from collections.abc import Container, Iterator
lazy from typing import Any

from otp.pools import script_file

VALUES_MAX = 2000
"""The program stops after this many values, counting items and attributes."""
ITEMS_MAX = 200
"""A larger container or object differs only from small ones."""
PARTS_MAX = 500
"""The same for a variable with all that it contains."""
DEPTH_MAX = 4
METHODS_PER_VALUE = 4
"""Skipping so many methods counts as one value: a class of a library may have hundreds."""
CHARACTERS_MAX = 1000
"""Of a longer text, only the start and the length count."""

Digests = dict[tuple[str, ...], int]
"""The parts of a variable by their paths: () is the variable, (".audio", "[rate") a part of it."""

_NUMBERS = {id(kind) for kind in (bool, int, float, complex, range, type(None))}
_COLLECTIONS = (list, tuple, set, frozenset)
_WITH_TEXT = {"PosixPath", "PurePosixPath", "Decimal", "date", "timedelta", "Pattern"}
"""Standard classes whose `repr` shows their value, and calls no other object."""
_NAMESPACES = {"Namespace", "SimpleNamespace"}
_of_class = vars(type)


def for_workers() -> bytes:
    """Returns the digests of the program, marshalled. Empty if no check is wanted."""
    if os.environ.get("OTP_SCRIPT_NOTICES") == "0":
        return b""
    try:
        found = of_program()
    except Exception:  # a check must not fail a program, whose threads may be changing a value
        return b""
    return marshal.dumps(found) if found else b""


def of_program() -> dict[tuple[str, str], Digests]:
    """Returns the digests of the script and its own modules, by module and variable."""
    modules = own_modules()
    variables = [
        (module, name, value)
        for module, content in modules.items()
        for name, value in content.copy().items()
        if _may_be_setting(name, value, modules)
    ]
    # Tables of data must not use up the room before the options.
    variables.sort(key=lambda one: (not is_scalar(one[2]), issubclass(type(one[2]), _COLLECTIONS)))

    found, room = {}, VALUES_MAX
    for module, name, value in variables:
        found[module, name], cost = digest(value)
        room -= cost
        if room <= 0:
            break
    return found


def _may_be_setting(name: object, value: Any, modules: Container[str]) -> bool:
    if type(name) is not str or name.startswith("__") or issubclass(type(value), ModuleType):
        return False
    if issubclass(type(value), type):
        return _module_of(value) in modules
    return type(value) is not FunctionType or value.__name__ != name


def own_modules() -> dict[str, dict[str, Any]]:
    """Returns the variables of the script, and then of the modules that are not installed."""
    found = {"__main__": script_file.variables()}
    for name, module in sys.modules.copy().items():
        is_script = name in (script_file.MAIN, script_file.WORKER_MAIN)
        if type(module) is ModuleType and not _is_standard(name) and not is_script:
            file = vars(module).get("__file__") or ""  # a folder without __init__.py has none
            is_source = file.endswith(".py") if file else "__path__" in vars(module)
            if is_source and "/site-packages/" not in file and "/dist-packages/" not in file:
                found[name] = vars(module)
    return found


def _is_standard(module: str) -> bool:
    package = module.partition(".")[0]
    return package == "otp" or package in sys.stdlib_module_names


def _is_standard_class(kind: type) -> bool:
    return _is_standard(_module_of(kind))


def _module_of(kind: type) -> str:
    module = _of_class["__module__"].__get__(kind)
    return module if type(module) is str else "builtins"


def digest(value: object) -> tuple[Digests, int]:
    """Returns the digests of a variable, and the number of values that it took to make them."""
    reader = _Reader()
    try:
        texts = dict(reader.parts(value, ()))
    except _TooLarge, ValueError:  # `repr` refuses a huge integer
        texts = {(): "large"}
    digests = {path: crc32(text.encode(errors="replace")) for path, text in texts.items()}
    return digests, reader.count


class _TooLarge(Exception):
    """A variable has more than `PARTS_MAX` parts."""


class _Reader:
    """Describes a value in texts that are the same in every process."""

    def __init__(self) -> None:
        self.count = 0

    def parts(self, value: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
        """Yields the value, and each attribute and entry apart: a function may read just one."""
        yield path, self._text(value, len(path))
        kind = type(value)
        if len(path) == DEPTH_MAX or is_scalar(value) or issubclass(kind, Enum):
            return
        if issubclass(kind, dict) and dict.__len__(value) <= ITEMS_MAX:
            for key, item in [*dict.items(value)]:
                text = key if type(key) is str else self._text(key, len(path))
                yield from self.parts(item, (*path, f"[{text[:CHARACTERS_MAX]}"))
        content = attributes(value)
        self.count += len(content) // METHODS_PER_VALUE
        for name, item in content.items():
            if not name.startswith("__") and not _is_descriptor(item):
                yield from self.parts(item, (*path, f".{name}"))

    def _text(self, value: Any, depth: int) -> str:
        self.count += 1
        if self.count > PARTS_MAX:
            raise _TooLarge
        kind = type(value)
        if kind is str or kind is bytes:
            return f"{len(value)} {value[:CHARACTERS_MAX]!r}"
        if id(kind) in _NUMBERS:
            return repr(value).removesuffix(".0")
        if kind is FunctionType:
            return str(value.__code__.co_name)
        if issubclass(kind, dict):
            return "dict" if dict.__len__(value) <= ITEMS_MAX else "large"
        if issubclass(kind, Enum):
            return self._text(attributes(value).get("_name_"), depth)
        if issubclass(kind, _COLLECTIONS) and depth < DEPTH_MAX:
            base: Any = next(base for base in _COLLECTIONS if issubclass(kind, base))
            if base.__len__(value) > ITEMS_MAX:
                return "large"
            items = [*base.__iter__(value)]
            texts = [self._text(item, depth + 1) for item in items]
            # A list of texts may have come from a set, whose order differs between processes.
            is_texts = base is list and all(type(item) is str for item in items)
            is_unordered = is_texts or base in (set, frozenset)
            return repr(sorted(texts) if is_unordered else texts)
        name: str = _of_class["__name__"].__get__(value if issubclass(kind, type) else kind)
        is_shown = name in _WITH_TEXT and not issubclass(kind, type) and _is_standard_class(kind)
        return repr(value) if is_shown else name


def is_scalar(value: object) -> bool:
    """Whether this is a number, a text or None."""
    return type(value) is str or type(value) is bytes or id(type(value)) in _NUMBERS


def attributes(value: Any) -> dict[str, Any]:
    """Returns the attributes of an object or class, with those that it inherits, unbound.

    Standard objects, such as loggers and locks, have none here: they belong to their process.
    """
    kind = value if issubclass(type(value), type) else type(value)
    if _is_standard_class(kind) and _of_class["__name__"].__get__(kind) not in _NAMESPACES:
        return {}

    found: dict[str, Any] = {}
    get_dict: Any = None
    for base in reversed(_of_class["__mro__"].__get__(kind)):
        content = _of_class["__dict__"].__get__(base)
        get_dict = content.get("__dict__", get_dict)
        if len(content) <= ITEMS_MAX and not _is_standard_class(base):
            found |= content
    if kind is value:
        return found

    for name, slot in found.items():
        if type(slot) is MemberDescriptorType:
            with suppress(AttributeError, TypeError):  # it is empty, or of another class
                found[name] = slot.__get__(value)
    # The `__dict__` of a proxy that is written in C would ask the object behind it.
    is_proxy = "__wrapped__" in found
    if issubclass(type(get_dict), GetSetDescriptorType | MemberDescriptorType) and not is_proxy:
        own = get_dict.__get__(value)
        for name, item in [*dict.items(own)] if dict.__len__(own) <= ITEMS_MAX else ():
            # A `cached_property` has a value only where it has been read.
            if type(name) is str and not _is_descriptor(found.get(name)):
                found[name] = item
    return found


def _is_descriptor(value: object) -> bool:
    if type(value) is FunctionType or is_scalar(value):  # the usual cases, in fewer steps
        return type(value) is FunctionType
    bases = _of_class["__mro__"].__get__(type(value))
    return any("__get__" in _of_class["__dict__"].__get__(base) for base in bases)
