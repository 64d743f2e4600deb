"""Splits a module of the product into parts, and compiles it so that functions set their bytes."""

import ast
import hashlib
import marshal
from pathlib import Path
from typing import Any, NamedTuple

Key = tuple[str, str]  # a file, and the name of a part or "" for all of it
Snapshot = dict[Key, bytes]
PRODUCT = ("otp/", "ballot/")
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
MARK = "try: __entered__[{}] = 1\nexcept NameError: pass"  # the name is gone while Python exits


class Part(NamedTuple):
    """A function such as `Node.kill()`, or what the top level binds to a name such as `Node`."""

    digest: bytes
    words: frozenset[str]


def digest(value: object) -> bytes:
    return hashlib.sha256(value if isinstance(value, bytes) else ascii(value).encode()).digest()[:8]


def compile_all(files: dict[str, bytes], numbers: Any, modules: Any, folder: Path) -> Snapshot:
    """Writes the product's code to `folder`. Updates the functions' numbers and the `modules`."""
    snapshot = {}
    for path, data in sorted(files.items()):
        if not (path.startswith(PRODUCT) and path.endswith(".py")):
            snapshot[path, ""] = digest(data)
            continue
        if path not in modules or modules[path][0] != digest(data):
            modules[path] = digest(data), *split(path, data, numbers)
        snapshot |= {(path, name): part.digest for name, part in modules[path][1].items()}
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(modules[path][2])
    return snapshot


def split(path: str, source: bytes, numbers: dict[Key, int]) -> tuple[dict[str, Part], bytes]:
    """Returns the parts, and the compiled module. Comments and layout belong to no part."""
    tokens: dict[str, list[object]] = {}

    def visit(node: object, part: list[object], scope: str) -> None:
        if isinstance(node, FUNCTIONS):
            part.append(node.name)  # a new method may override one
            if "cache" in " ".join(map(ast.unparse, node.decorator_list)):
                # Only its first caller enters it, so it counts as a value too.
                tokens.setdefault(node.name, []).append(ast.dump(node))
            part = tokens.setdefault(f"{scope}{node.name}()", [])
        if isinstance(node, (*FUNCTIONS, ast.ClassDef)):
            scope += f"{node.name}."
        part.append(type(node) if isinstance(node, ast.AST | list) else node)
        if isinstance(node, ast.AST | list):
            for child in ast.iter_fields(node) if isinstance(node, ast.AST) else [*node, len(node)]:
                visit(child[1] if isinstance(child, tuple) else child, part, scope)
        if isinstance(node, FUNCTIONS):
            number = numbers.setdefault((path, f"{scope[:-1]}()"), len(numbers))
            first, mark = int(ast.get_docstring(node) is not None), ast.parse(MARK.format(number))
            for each in ast.walk(mark):
                ast.copy_location(each, node.body[min(first, len(node.body) - 1)])
            node.body[first:first] = mark.body

    tree = ast.parse(source, path)
    for statement in tree.body:
        if isinstance(statement, ast.Import | ast.ImportFrom):
            for alias in statement.names:
                origin = getattr(statement, "module", None), alias.name
                tokens.setdefault(alias.asname or alias.name, []).extend(origin)
        else:
            is_function = isinstance(statement, FUNCTIONS)
            visit(statement, [] if is_function else tokens.setdefault(_bound(statement), []), "")
    parts = {
        name: Part(digest(part), frozenset(w for w in part if isinstance(w, str)))
        for name, part in tokens.items()
    }
    return parts, marshal.dumps(compile(tree, path, "exec", dont_inherit=True))


def _bound(statement: ast.stmt) -> str:
    """Returns the name that a statement binds, or `*` if that is not one plain name."""
    match statement:
        case ast.ClassDef(name) | ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
            return name
    return "*"
