"""Finds the modules that a process can load from the disk long after its start."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

RELEASES_SPARED = 3
"""A running process of so many earlier releases survives an installation over it."""
PATH = re.compile(r"(otp|ballot)\.[\w.]+(:[\w.]+)?")
COMPUTED_IMPORT = re.compile(r'import_module\(f"([\w.]+\.)\{')
"""Any string in the same file may complete such a prefix."""


def modules_in(folder: Path) -> dict[str, Path]:
    files = [*folder.glob("otp/**/*.py"), *folder.glob("ballot/**/*.py")]
    return {
        ".".join(file.relative_to(folder).with_suffix("").parts).removesuffix(".__init__"): file
        for file in files
    }


def late_imports(folder: Path) -> Iterator[tuple[str, str]]:
    """Yields who imports what inside a function, or names a module in a string.

    Both have the form `module` or `module:name`.
    """
    modules = modules_in(folder)
    for module, file in modules.items():
        source = file.read_text(encoding="utf-8")
        prefixes = ["", *COMPUTED_IMPORT.findall(source)]
        for function, node in _nodes(ast.parse(source)):
            importer = f"{module}:{function}".rstrip(":")
            for path in _paths(node, prefixes, in_function=bool(function)):
                if path.replace(":", ".") in modules:
                    yield importer, path.replace(":", ".")
                elif path.partition(":")[0] in modules:
                    yield importer, path


def _nodes(parent: ast.AST) -> Iterator[tuple[str, ast.AST]]:
    """Yields each node with the name of its outermost function, or with ""."""
    for child in ast.iter_child_nodes(parent):
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef):
            for node in ast.walk(child):
                yield child.name, node
        else:
            yield "", child
            yield from _nodes(child)


def _paths(node: ast.AST, prefixes: list[str], *, in_function: bool) -> list[str]:
    match node:
        case ast.Import(names) if in_function:
            return [alias.name for alias in names]
        case ast.ImportFrom(module, names) if in_function:
            return [f"{module}:{alias.name}" for alias in names]
        case ast.Constant(str(text)):
            return [prefix + text for prefix in prefixes if PATH.fullmatch(prefix + text)]
    return []
