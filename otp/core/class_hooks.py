"""Creates a script's class in another process, with the hooks that modules have for new classes.

A hook is an `__init_subclass__` or a metaclass. Those of the script do not run again, since their
effects are in its variables. Those of a module must, since each process has its own module. They
get the class's keywords and a copy of its body. The real attributes replace that copy afterwards.
"""

from __future__ import annotations

import ast
import functools
import linecache
import sys
import types
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from otp.core import script
from otp.core.module_objects import places_of
from otp.core.pickled import Reduced
from otp.core.script import MAIN, Program

_TRANSFORMING = (sys.stdlib_module_names - {MAIN}) | {
    "otp",
    "msgspec",
    "pydantic",
    "sqlalchemy",
    "typing_extensions",
}
"""Packages whose hooks get an empty class. They turn its body into attributes, which are sent."""
_CONSTANT_NODES = (
    ast.Constant, ast.Name, ast.Attribute, ast.Tuple, ast.List, ast.Set, ast.Dict, ast.JoinedStr,
    ast.FormattedValue, ast.BinOp, ast.UnaryOp, ast.operator, ast.unaryop, ast.Load,
)  # fmt: skip
"""An expression of only these can be evaluated again."""
PARSED_FILES_MAX = 8

Entries = list[tuple[Any, str, list[Any]]]
"""Dicts that have a class among their values: a class or module, its attribute, and the keys."""


def _package(cls: type) -> str:
    return str(cls.__module__).partition(".")[0]  # in a proxy class, it can be a property


def hooks_of(cls: type) -> list[tuple[type, Any]]:
    """Returns the hooks that have run for a class, each with the class that defines it."""
    places = [(base, "__init_subclass__") for base in cls.__mro__[1:]]
    metaclass: type = type(cls)
    places += [(base, name) for base in metaclass.__mro__ for name in ("__new__", "__init__")]
    return [
        (owner, vars(owner)[name])
        for owner, name in places
        if name in vars(owner) and _package(owner) not in _TRANSFORMING
    ]


def has_module_hooks(cls: type) -> bool:
    """Whether code of a module may have registered a class when it was defined."""
    return any(owner.__module__ != MAIN for owner, _ in hooks_of(cls))


# ---------------------------------------------------------------- keywords


def keywords_of(cls: type, program: Program) -> dict[str, Any]:
    """Returns the keywords of a `class` statement. Python does not keep them, so this reads them.

    It leaves out those whose value is uncertain, and those that only the script's hooks take.
    """
    file, lines = _position(cls, program)
    classes, rebound = _parse("".join(linecache.getlines(file)))
    statements = [one for one in classes if one.name == cls.__name__]
    if len(statements) > 1:
        statements = [s for s in statements if any(s.lineno <= n <= _end(s) for n in lines)]
    if len(statements) != 1:
        return {}

    of_script: set[str] = set()
    of_modules: set[str] = set()
    for owner, hook in hooks_of(cls):
        code = getattr(getattr(hook, "__func__", hook), "__code__", None)
        if code is not None:
            names = of_script if owner.__module__ == MAIN else of_modules
            names.update(code.co_varnames[: code.co_argcount + code.co_kwonlyargcount])

    keywords = {}
    for keyword in statements[0].keywords:
        nodes = [*ast.walk(keyword.value)]
        if keyword.arg is None or keyword.arg in {"metaclass", *(of_script - of_modules)}:
            continue
        if not all(isinstance(node, _CONSTANT_NODES) for node in nodes):
            continue
        if any(isinstance(node, ast.Name) and node.id in rebound for node in nodes):
            continue
        try:
            value = eval(ast.unparse(keyword.value), program.variables)
        except NameError, AttributeError, LookupError, TypeError:  # a variable has changed
            continue
        keywords[keyword.arg] = _as_reference(value, program)
    return keywords


def _as_reference(value: Any, program: Program) -> Any:
    """In `class A(Base, registry=module.table)`, the hook must fill that table and not a copy."""
    if isinstance(value, str | bytes | int | float | tuple | type | types.FunctionType | None):
        return value
    for module, name in places_of(value, program):
        return Reduced(getattr, (sys.modules[module], name))
    return value


def _end(statement: ast.ClassDef) -> int:
    return statement.end_lineno or statement.lineno


def _position(cls: type, program: Program) -> tuple[str, list[int]]:
    """Returns the file of a class, which may be a notebook's cell, and some lines inside it."""
    for value in vars(cls).values():
        if type(value) is types.FunctionType and value.__globals__ is program.variables:
            return value.__code__.co_filename, [value.__code__.co_firstlineno]
    return str(program.variables.get("__file__", "")), [vars(cls).get("__firstlineno__", 0)]


@functools.lru_cache(maxsize=PARSED_FILES_MAX)
def _parse(source: str) -> tuple[list[ast.ClassDef], set[str]]:
    """Returns the `class` statements, and the names that may have had another value at those."""
    try:
        with warnings.catch_warnings(action="ignore"):  # Python has shown them once
            tree = ast.parse(source)
    except SyntaxError, ValueError:  # the file has changed
        return [], set()

    once = [one for one in tree.body if isinstance(one, ast.Assign | ast.AnnAssign)]
    at_top = {id(node) for statement in once for node in ast.walk(statement)}
    classes = []
    bound: set[str] = set()
    rebound: set[str] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.ClassDef):
            classes.append(node)
        elif isinstance(node, ast.arg):
            rebound.add(node.arg)
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            if node.id in bound or id(node) not in at_top:
                rebound.add(node.id)
            bound.add(node.id)
    return classes, rebound


# ---------------------------------------------------------------- registries


def entries_of(cls: type) -> Entries:
    """Returns under which keys the modules of its hooks list a class.

    These are right even if a keyword is unknown, as it is for a script without a file.
    """
    entries: Entries = []
    for owner in _registry_owners(cls):
        for name, table in [*vars(owner).items()]:
            if issubclass(type(table), dict):
                keys = [key for key, value in [*dict.items(table)] if value is cls]
                if keys and all(type(key) in (str, int, bytes) for key in keys):
                    entries.append((owner, name, keys))
    return entries


def _registry_owners(cls: type) -> list[Any]:
    """Returns the classes and modules in whose attributes a hook probably lists a class."""
    classes = [owner for owner, _ in hooks_of(cls) if owner.__module__ != MAIN]
    classes += [base for base in cls.__mro__[1:-1] if base.__module__ != MAIN]
    modules = {owner.__module__ for owner in classes} & sys.modules.keys()
    return [*classes, *(sys.modules[name] for name in sorted(modules))]


def _unregister(cls: type) -> None:
    """Removes a class from the dicts, lists and sets in which its hooks have put it."""
    for owner in _registry_owners(cls):
        for table in [*vars(owner).values()]:
            if issubclass(type(table), dict):
                for key in [key for key, value in table.items() if key is cls or value is cls]:
                    del table[key]
            elif type(table) in (list, set) and id(cls) in map(id, table):
                table.remove(cls)


# ---------------------------------------------------------------- in the receiver


@contextmanager
def _without_hooks(bases: tuple[type, ...], is_skipped: Callable[[type], bool]) -> Iterator[None]:
    parents = {cls for base in bases for cls in base.__mro__ if is_skipped(cls)}
    hooks = [(cls, cls.__dict__.get("__init_subclass__")) for cls in parents]
    hooks = [(cls, hook) for cls, hook in hooks if isinstance(hook, classmethod)]
    for cls, _ in hooks:
        type.__delattr__(cls, "__init_subclass__")
    try:
        yield
    finally:
        for cls, hook in hooks:
            type.__setattr__(cls, "__init_subclass__", hook)


def create(
    metaclass: Any,
    name: str,
    bases: tuple[type, ...],
    namespace: dict[str, Any],
    /,
    **keywords: Any,
) -> Any:
    """Creates a class without running code of the script, which has run in the program."""
    with _without_hooks(bases, lambda cls: cls.__module__ == MAIN):
        if metaclass.__module__ != MAIN:
            return metaclass(name, bases, namespace, **keywords)
        library = next(cls for cls in metaclass.__mro__ if cls.__module__ != MAIN)
        cls = library.__new__(metaclass, name, bases, namespace, **keywords)
        if _package(library) not in _TRANSFORMING - {"_ctypes", "ctypes"}:
            library.__init__(cls, name, bases, namespace, **keywords)
        return cls


def create_empty(metaclass: Any, name: str, bases: tuple[type, ...], namespace: Any) -> Any:
    """Creates a class that gets its attributes later."""
    try:
        return create(metaclass, name, bases, namespace)
    except TypeError:  # the metaclass of TypedDict does not accept its own bases
        with _without_hooks(bases, lambda cls: cls.__module__ == MAIN):
            return type.__new__(metaclass, name, bases, namespace)


def create_with_hooks(
    id: str,
    head: tuple[Any, str, tuple[type, ...], dict[str, Any]],
    keywords: bytes,
    body: bytes,
    constants: list[str],
    entries: Entries,
    names: list[str],
) -> Any:
    """Creates a class for the hooks of modules. `constants` are variables that its methods use.

    `names` are those of all attributes that the class has in the program.
    """
    program = script.get(id)
    given = {}
    with _optional():
        given = script.Unpickler(keywords, program).load_in_main()
    attributes = {}
    with _optional():
        attributes = script.Unpickler(body, program).load_in_main()
    for name in constants:
        with _optional():
            program.find(name)

    tables = [(vars(owner).get(name), keys) for owner, name, keys in entries]
    before = [(table, dict(table), keys) for table, keys in tables if isinstance(table, dict)]
    with _with_copied_tables(head[2]):
        cls = _create_somehow(*head, keywords=given, attributes=attributes)

    # The body already has what the hooks have added, from which they may derive still more.
    for name in vars(cls).keys() - names:
        if not name.startswith("__"):
            with suppress(TypeError):  # its metaclass is written in C, and forbids it
                type.__delattr__(cls, name)

    for table, earlier, keys in before:
        for key in [key for key, value in table.items() if value is cls and key not in keys]:
            if key in earlier:
                table[key] = earlier[key]
            else:
                del table[key]
        for key in keys:
            table[key] = cls
    return cls


@contextmanager
def _with_copied_tables(bases: tuple[type, ...]) -> Iterator[None]:
    """Keeps hooks from filling the containers of the script's classes, which arrive complete."""
    parents = {cls for base in bases for cls in base.__mro__ if cls.__module__ == MAIN}
    tables = [
        (cls, name, table, table.copy())
        for cls in parents
        for name, table in vars(cls).items()
        if type(table) in (list, dict, set) and not name.startswith("__")
    ]
    for cls, name, _, copy in tables:
        type.__setattr__(cls, name, copy)
    try:
        yield
    finally:
        for cls, name, table, copy in tables:
            if vars(cls).get(name) is copy:
                type.__setattr__(cls, name, table)


def _create_somehow(
    metaclass: Any,
    name: str,
    bases: tuple[type, ...],
    namespace: dict[str, Any],
    *,
    keywords: dict[str, Any],
    attributes: dict[str, Any],
) -> Any:
    """A hook may refuse a body that it has already changed, or need a keyword that is unknown."""
    whole = attributes | namespace
    for value in attributes.values():
        function = getattr(value, "__func__", value)
        if type(function) is types.FunctionType and "__class__" in function.__code__.co_freevars:
            place = function.__code__.co_freevars.index("__class__")
            whole["__classcell__"] = (function.__closure__ or ())[place]

    with _attempt(name, bases):
        return create(metaclass, name, bases, whole, **keywords)
    if keywords:
        with _attempt(name, bases):
            return create(metaclass, name, bases, dict(namespace), **keywords)
    with _attempt(name, bases):
        return create_empty(metaclass, name, bases, dict(namespace))

    # A required keyword is unknown, or the hook remembers the name from an earlier attempt.
    with _without_hooks(bases, lambda cls: _package(cls) not in _TRANSFORMING):
        return type.__new__(metaclass, name, bases, namespace)


@contextmanager
def _attempt(name: str, bases: tuple[type, ...]) -> Iterator[None]:
    """Ignores the failure of a hook, which may have registered the class before it failed."""
    base = bases[0] if bases else object
    earlier: list[type] = type.__subclasses__(base)
    with _optional():
        yield
        return

    known = {*map(id, earlier)}
    for cls in type.__subclasses__(base):
        if id(cls) not in known and cls.__name__ == name:
            _unregister(cls)


@contextmanager
def _optional() -> Iterator[None]:
    try:
        yield
    except script.NotImported:
        raise  # the zygote leaves the whole pickle to its child
    except Exception:  # hooks and pickles run user code
        return
