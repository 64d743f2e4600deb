"""Finds out whether a module or class is new on disk, without running the project's code."""

from __future__ import annotations

import ast
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from importlib.util import resolve_name

from otp.core.protocol.release import Code, CodeError
from otp.releases import packages, save, scan
from otp.releases.store import Archive


def is_only_on_disk(code: Code, module: str, attribute: str) -> bool:
    """Whether the project's files have a module, or a name in it, that the saved sources lack.

    False if that is unknown. The worker's start then reports what is wrong.
    """
    try:
        with closing(Archive(code.file)) as archive:
            index = archive.index
            saved = _Sources(code, index.mapped, index.files.__contains__, archive.read)
            if saved.defines(module, attribute):
                return False
            disk = _Sources(save.locate(code.project), index.mapped, os.path.isfile, scan.read_file)
            if not saved.file_of(module):
                return bool(disk.file_of(module))
            return disk.defines(module, attribute)
    except OSError, CodeError, SyntaxError, ValueError, ImportError, RecursionError, MemoryError:
        return False  # the parser raises the last two for deeply nested code


class _Sources:
    """The modules of a project, either saved or on disk."""

    def __init__(
        self,
        code: Code,
        mapped: Mapping[str, str],
        exists: Callable[[str], bool],
        read: Callable[[str], bytes],
    ) -> None:
        self._folders = [folder for folder in code.path if not packages.is_library(folder)]
        if code.python:
            editable = packages.read_installed([packages.site_of(code.python)]).folders
            self._folders += [os.path.realpath(code.placed(folder)) for folder in editable]
        self._mapped = mapped
        self._exists = exists
        self._read = read
        self._searched: set[str] = set()  # imports can form a cycle

    def file_of(self, module: str) -> str:
        locations = [os.path.join(folder, *module.split(".")) for folder in self._folders]
        for name, location in self._mapped.items():
            if f"{module}.".startswith(f"{name}."):
                locations.append(location + module.removeprefix(name).replace(".", "/"))
        files = (location + ending for location in locations for ending in ("/__init__.py", ".py"))
        return next(filter(self._exists, files), "")

    def defines(self, module: str, attribute: str) -> bool:
        file = self.file_of(module)
        if not file or file in self._searched:
            return False
        self._searched.add(file)
        package = module if file.endswith("/__init__.py") else module.rpartition(".")[0]
        return self._binds(ast.parse(self._read(file), file).body, attribute, package)

    def _binds(self, body: Sequence[ast.AST], attribute: str, package: str) -> bool:
        """Whether these statements define a name, which may be nested as in `Outer.Inner`."""
        name, _, inner = attribute.partition(".")
        waiting = list(body)
        while waiting:
            node = waiting.pop()
            found = False
            match node:
                case ast.ClassDef() if inner:
                    found = node.name == name and self._binds(node.body, inner, package)
                case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
                    found = node.name == name
                case ast.Name(ctx=ast.Store()):
                    found = node.id == name
                case ast.ImportFrom(names=[ast.alias(name="*")]):
                    source = resolve_name("." * node.level + (node.module or ""), package)
                    found = self.defines(source, attribute)
                case ast.alias():
                    found = (node.asname or node.name.partition(".")[0]) == name
                case _:
                    waiting.extend(ast.iter_child_nodes(node))
            if found:
                return True
        return False
