"""Pickles the lambdas, local functions and local classes that have no name to look up.

cloudpickle would give each such function a private copy of its module's variables. Here it uses
those of the receiver, as a function with a name does, so it sees what an initializer has set.

If the workers cannot import `__main__`, as with a notebook, its functions also bring the variables
that they name. A worker assigns one only when the program's value has changed.
"""

import dis
import io
import marshal
import pickle
import sys
import weakref
from binascii import crc32
from collections import ChainMap
from contextlib import suppress
from types import CellType, CodeType, FunctionType
lazy from typing import Any

import cloudpickle

from otp.pools import by_name, script_file
from otp.pools.variable_uses import codes_in

_ATTRIBUTES = (
    *("__defaults__", "__kwdefaults__", "__dict__", "__doc__"),
    *("__name__", "__qualname__", "__module__"),
)

_own_classes: weakref.WeakSet[type] = weakref.WeakSet()
"""Those that this process has defined and sent. A copy that returns must not change them."""
_received_classes: weakref.WeakSet[type] = weakref.WeakSet()
_checksums: dict[str, int | None] = {}
"""Those of the variables of `__main__`, as this worker has last received them."""


def dumps(value: Any, *, main_by_value: bool) -> bytes:
    """Returns a pickle. It raises the error of pickling for what has no pickle by value either."""
    file = io.BytesIO()
    _Pickler(file, main_by_value=main_by_value).dump(value)
    return file.getvalue()


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    def __init__(self, file: io.BytesIO, *, main_by_value: bool) -> None:
        standard: Any = by_name.new_pickler(file).dispatch_table
        self.dispatch_table = ChainMap(standard, cloudpickle.Pickler.dispatch_table)
        super().__init__(file, pickle.DEFAULT_PROTOCOL)
        self._main_by_value = main_by_value

    def reducer_override(self, value: Any) -> Any:
        is_class = issubclass(type(value), type)
        if (is_class or type(value) is FunctionType) and self._goes_by_name(value):
            return NotImplemented
        if type(value) is FunctionType and (module := _module_of(value)):
            return self._reduce_function(value, module)

        reduced = super().reducer_override(value)
        if not is_class or reduced is NotImplemented or len(reduced) < 6:
            return reduced
        if value not in _received_classes:
            _own_classes.add(value)
        create, arguments, state, _, _, fill = reduced
        return create, arguments, (fill, state), None, None, _fill_class

    def _goes_by_name(self, value: Any) -> bool:
        if self._main_by_value and value.__module__ == script_file.MAIN:
            return False
        found = sys.modules.get(value.__module__)
        for part in value.__qualname__.split("."):
            found = getattr(found, part, None)
        return found is value

    def _reduce_function(self, function: FunctionType, module: str) -> tuple[Any, ...]:
        closure = function.__closure__ or ()
        cells = {}
        for number, cell in enumerate(closure):
            with suppress(ValueError):  # it is empty
                cells[number] = cell.cell_contents

        variables = {}
        submodules = []
        if self._main_by_value and module == script_file.MAIN:
            codes = codes_in(function.__code__)
            for name in sorted(_globals_in(codes) & function.__globals__.keys()):
                value = function.__globals__[name]
                variables[name] = value, _checksum(value)
            names = {name for code in codes for name in code.co_names}
            submodules = _submodules(names, [value for value, _ in variables.values()])

        attributes = {name: getattr(function, name) for name in _ATTRIBUTES}
        arguments = marshal.dumps(function.__code__), module, len(closure)
        state = submodules, cells, attributes, variables
        return _new_function, arguments, state, None, None, _fill_function


def _module_of(function: FunctionType) -> str:
    """Returns the module whose variables the function uses, or "" for a dict of `exec`."""
    variables = function.__globals__
    if variables is script_file.variables():
        return script_file.MAIN
    name = variables.get("__name__", "")
    return name if getattr(sys.modules.get(name), "__dict__", None) is variables else ""


def _globals_in(codes: list[CodeType]) -> set[str]:
    """Returns the global variables that this code reads."""
    steps = [step for code in codes for step in dis.get_instructions(code)]
    return {step.argval for step in steps if step.opname in ("LOAD_GLOBAL", "LOAD_NAME")}


def _submodules(names: set[str], values: list[Any]) -> list[Any]:
    """Returns the modules that code reaches as attributes, as after `import xml.dom`."""
    found = [value for value in values if type(value) is type(sys)]
    for package in found:
        for name in sorted(names):
            if (module := sys.modules.get(f"{package.__name__}.{name}")) and module not in found:
                found.append(module)
    return found


def _checksum(value: Any) -> int | None:
    """Returns None for code, and for all else whose pickle by name would not show a change."""
    try:
        data = by_name.dumps(value, main_by_value=True)
    except Exception:  # the pickle by value raises it again, if it is real
        return None
    return None if data is None else crc32(data)


def _new_function(code: bytes, module: str, cells: int) -> FunctionType:
    if module == script_file.MAIN:
        variables = script_file.variables()
    else:
        __import__(module)
        variables = vars(sys.modules[module])
    closure = tuple(CellType() for _ in range(cells))
    return FunctionType(marshal.loads(code), variables, closure=closure)


def _fill_function(function: Any, state: tuple[Any, ...]) -> None:
    _, cells, attributes, variables = state
    for number, value in cells.items():
        function.__closure__[number].cell_contents = value
    for name, value in attributes.items():
        setattr(function, name, value)
    for name, (value, checksum) in variables.items():
        if checksum is None or _checksums.get(name) != checksum:
            function.__globals__[name] = value
            _checksums[name] = checksum


def _fill_class(cls: type, state: tuple[Any, Any]) -> None:
    if cls not in _own_classes:
        _received_classes.add(cls)
        fill, attributes = state
        fill(cls, attributes)
