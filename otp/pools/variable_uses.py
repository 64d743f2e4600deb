"""Finds the global variables that a function may use, also through the user's other functions.

It goes by the names in the code, so it is a guess, which misses rather than invents a use. Like
`variable_digests`, it runs no code of the user.
"""

from contextlib import suppress
from functools import cache, cached_property, partial
from types import CodeType, FunctionType, MethodType, ModuleType
lazy from collections.abc import Iterator
lazy from typing import Any

from otp.pools.variable_digests import attributes, is_scalar

OBJECTS_MAX = 300
"""So many functions, modules and other objects are followed."""
TABLE_ITEMS_MAX = 20
"""A list or dict up to this size is searched for functions."""
_IMPLICIT = ("__init__", "__post_init__", "__call__", "__getattr__", "__getitem__", "__enter__")
_CHANGES = ("append", "extend", "insert", "add", "update", "setdefault", "pop", "remove", "clear")
_GLOBAL_LOADS = ("LOAD_GLOBAL", "LOAD_NAME")
_ATTRIBUTE_LOADS = ("LOAD_ATTR", "LOAD_METHOD", "IMPORT_FROM")
_CACHED = type(cache(abs))


def codes_in(code: CodeType) -> list[CodeType]:
    """Returns the code, and that of all functions and classes in it."""
    codes = [code]
    for one in codes:
        codes += [constant for constant in one.co_consts if type(constant) is CodeType]
    return codes


class Uses:
    """The variables and names that some functions use.

    Reading instructions is slow. Without `is_exact`, every name in the code counts as read.
    """

    def __init__(self, modules: dict[str, dict[str, Any]], *, is_exact: bool) -> None:
        self.variables: set[tuple[str, str]] = set()
        """By module and name."""
        self.attributes: set[str] = {*_IMPLICIT}
        self.texts: set[str] = set()
        """Constants, which may be keys."""
        self.whole: set[str] = set()
        """Variables and attributes that are read without a constant key."""
        self.changed: set[str] = set()
        """Variables and attributes that are assigned or filled, such as caches and counters."""
        self._modules = modules
        self._names = {id(variables): name for name, variables in modules.items()}
        self._is_exact = is_exact
        self._holders: list[tuple[str, dict[str, Any]]] = []
        """The attributes not yet followed of each object, with its name if it is a module."""

    def follow(self, functions: list[object]) -> None:
        """Adds what these use."""
        todo, seen = [*functions], set[int]()
        while todo and len(seen) < OBJECTS_MAX:
            value = todo.pop()
            if id(value) not in seen and not is_scalar(value):
                seen.add(id(value))
                todo += self._inside(value)
            if todo:
                continue
            for module, content in self._holders:
                for name in content.keys() & self.attributes:
                    todo.append(content.pop(name))
                    if module:
                        self.variables.add((module, name))

    def _inside(self, value: Any) -> Iterator[object]:
        kind = type(value)
        if kind is FunctionType:
            yield from self._used_by(value)
        elif kind is partial:
            yield from (*value.args, *value.keywords.values(), value.func)
        elif kind is MethodType:
            yield from (value.__self__, value.__func__)
        elif kind is staticmethod or kind is classmethod or kind is _CACHED:
            yield value.__wrapped__
        elif kind is property or kind is cached_property:
            yield value.fget if kind is property else value.func
        elif kind is list or kind is tuple or kind is dict:
            if len(value) <= TABLE_ITEMS_MAX:
                yield from value.values() if kind is dict else value
        elif kind is not ModuleType:
            self._holders.append(("", attributes(value)))
        elif module := self._names.get(id(vars(value))):
            self._holders.append((module, vars(value).copy()))

    def _used_by(self, function: FunctionType) -> Iterator[object]:
        for cell in function.__closure__ or ():  # a decorator keeps its function there
            with suppress(ValueError):  # it is empty
                yield cell.cell_contents
        module = self._names.get(id(function.__globals__))
        if module is None:
            return
        for code in codes_in(function.__code__):
            names = set(code.co_names)
            for imported in names & self._modules.keys():
                self._holders.append((imported, self._modules[imported].copy()))
            if self._is_exact:
                names = self._read(code)
            else:
                self.attributes |= names
            for name in names:
                self.variables.add((module, name))
                yield function.__globals__.get(name)

    def _read(self, code: CodeType) -> set[str]:
        """Notes what the instructions do. Returns the global variables that they read."""
        import dis

        steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
        self.texts.update(constant for constant in code.co_consts if type(constant) is str)
        # In `cache[n] = 1`, the load of `cache` begins where the store does.
        filled = {_start(step) for step in steps if step.opname == "STORE_SUBSCR"}
        for at, step in enumerate(steps):
            is_update = step.opname == "STORE_ATTR" and code.co_name != "__init__"
            if is_update or step.opname == "STORE_GLOBAL":
                self.changed.add(step.argval)
            if step.opname not in _GLOBAL_LOADS + _ATTRIBUTE_LOADS:
                continue
            if step.opname in _ATTRIBUTE_LOADS:
                self.attributes.add(step.argval)

            after = steps[at + 1]
            method = after.argval if after.opname in _ATTRIBUTE_LOADS else ""
            if method in _CHANGES or _start(step) in filled:
                self.changed.add(step.argval)
            key = steps[at + 2] if method == "get" else after
            if key.opname != "LOAD_CONST" or type(key.argval) is not str:
                self.whole.add(step.argval)
        return {step.argval for step in steps if step.opname in _GLOBAL_LOADS}


def _start(step: Any) -> tuple[int, int]:
    return step.positions.lineno, step.positions.col_offset
