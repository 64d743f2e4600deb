"""Splits a module of the product into parts, and compiles it so that functions set their bytes."""

import ast
import hashlib
import marshal
from pathlib import Path

Key = tuple[str, str]
"""A file and a part: a function like `Node.kill()`, a top-level name like `Node`, or "" for all."""
Part = tuple[bytes, set[str]]  # the digest of its code, and the names that it uses
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
MARK = "try: __entered__[{}] = 1\nexcept NameError: pass"  # the name is gone while Python exits


def digest(value: object) -> bytes:
    return hashlib.sha256(value if isinstance(value, bytes) else ascii(value).encode()).digest()[:8]


def compile_all(files: dict[str, bytes], numbers: dict, modules: dict, folder: Path) -> dict:
    """Writes the product's code to `folder`, and returns a snapshot: the digest of each `Key`."""
    snapshot = {}
    for path, data in sorted(files.items()):
        snapshot[path, ""] = digest(data)
        if not (path.startswith(("otp/", "ballot/")) and path.endswith(".py")):
            continue
        if path not in modules or modules[path][0] != digest(data):
            modules[path] = digest(data), *split(path, data, numbers)
        snapshot |= {(path, name): part[0] for name, part in modules[path][1].items()}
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
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            part.append(f"{node.func.id}()")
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
            visit(statement, found := [], "")
            for name in _bound(statement):
                tokens.setdefault(name, []).extend(found)
    parts = {
        name: (digest(part), {word for word in part if isinstance(word, str)})
        for name, part in tokens.items()
    }
    return parts, marshal.dumps(compile(tree, path, "exec", dont_inherit=True))


def _bound(statement: ast.stmt) -> list[str]:
    """Returns the names that a statement binds to values, or `*` if it does something else."""
    match statement:
        case ast.ClassDef(name) | ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
            return [name]
        case ast.Assign([ast.Tuple(targets)]):
            return [getattr(target, "id", "*") for target in targets]
    return [] if isinstance(statement, FUNCTIONS) else ["*"]
