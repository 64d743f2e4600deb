"""An import hook that adjusts a module once it is imported, without importing the module itself."""

from __future__ import annotations

from collections.abc import Callable, Container
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any


class AfterImport:
    """While in `sys.meta_path`, calls `then(name, module)` after the import of one of `names`."""

    def __init__(self, names: Container[str], then: Callable[[str, ModuleType], None]) -> None:
        self._names = names
        self._then = then

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name in self._names else None
        if spec is None or spec.loader is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_call(module: ModuleType) -> None:
            execute(module)
            if module.__name__ == name:  # the modules of an archive share their loader
                self._then(name, module)

        spec.loader.exec_module = execute_and_call  # type: ignore[method-assign]
        return spec
