"""Tells the user about setup at a script's top level that an executor's workers do not get.

"spawn" runs the top level again in each worker. `otp.Executor` sends only the variables that a
function mentions, so a change to a module, or the import of a plug-in, is missing there.
"""

from __future__ import annotations

import ast
import os
import re
import sys
import warnings
from collections.abc import Iterable, Iterator, Mapping
from importlib.util import decode_source, resolve_name
from types import FunctionType
from typing import Any, NamedTuple

from otp.pools.script_file import write_to_stderr

OTHER_LINES_MAX = 5
"""The notice describes one line, and gives the numbers of this many others."""
SCRIPT_BYTES_MAX = 1_000_000
"""A larger script is generated or holds data, and is not checked."""

_ARRIVES = ("os.environ", "os.environb", "sys.path", "sys.argv", "__main__", "__mp_main__")
"""Workers get these as they are at the first call. The last two are the script's own variables."""
_HARMLESS_IMPORTS = sys.stdlib_module_names | {"otp", "__main__"}
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)

_checked: dict[str, object] = {}
"""The scripts that this process has looked at, by their paths."""


def mention_once() -> None:
    """Prints one line on stderr if the running script has such setup. Never raises."""
    try:
        _mention_once()
    except Exception:  # a notice must not fail a program, whatever its file or stderr is
        return


def _mention_once() -> None:
    variables = dict(vars(sys.modules["__main__"]))
    # Python deletes `__file__` after the last line, when other threads may still run.
    path = variables["__file__"] if "__file__" in variables else variables["__loader__"].path
    this_call = object()
    if _checked.setdefault(path, this_call) is not this_call:  # one step, even with threads
        return
    if not _is_own_script(path, variables):
        return

    with open(path, "rb") as file:
        source = decode_source(file.read())
    with warnings.catch_warnings():
        # Python has shown the script's own warnings already. Other threads keep theirs.
        warnings.filterwarnings("ignore", module="<unknown>")
        lines = lost_lines(source, variables, sys.modules.copy())

    if lines:
        write_to_stderr(notice(path, lines))


def _is_own_script(path: str, variables: Mapping[str, Any]) -> bool:
    """Whether Python was started with a source file that the user can be expected to edit."""
    if variables.get("__loader__") is None:
        return False  # a host such as Streamlit runs the script, and workers should not
    if path.endswith(".pyc") or not os.path.isfile(path):
        return False

    folder = os.path.dirname(path)
    is_installed = "/site-packages/" in path or "/dist-packages/" in path
    is_standard = path.startswith(os.path.dirname(os.__file__) + "/")
    # People keep their own scripts in /usr/local/bin, which is Python's folder in a container.
    is_command = folder == os.path.join(sys.prefix, "bin") and folder != "/usr/local/bin"
    if is_installed or is_standard or is_command:
        return False
    return os.path.getsize(path) <= SCRIPT_BYTES_MAX


def notice(path: str, lines: dict[int, str]) -> str:
    """Returns the line for stderr, which others may read. So it never quotes the script."""
    first, *others = lines
    also = ""
    if others:
        listed = ", ".join(map(str, others[:OTHER_LINES_MAX]))
        if len(others) > OTHER_LINES_MAX:
            listed += ", ..."
        also = f" (nor line {listed})"

    advice = "Pass fork=True, or run it in each worker: otp.ProcessPoolExecutor or run_script=True"
    if os.path.basename(path) == "__main__.py":
        advice = "Workers never run a __main__.py, so pass fork=True or use an initializer"
    return (
        f"otp.Executor: workers do not run line {first} of {path}, which {lines[first]}{also}. "
        f"{advice}. To hide this notice, pass run_script=False.\n"
    )


def lost_lines(
    source: str, variables: Mapping[str, Any], modules: Mapping[str, Any]
) -> dict[int, str]:
    """Returns what each line with setup does, by number: assignments first, as imports may be idle.

    `variables` are the script's, and `modules` is `sys.modules`. They say which names are modules,
    and which imports have run. Raises SyntaxError, and RecursionError for very deep nesting.
    """
    tree = ast.parse(source)
    top_level = _TopLevel(variables, modules)
    top_level.read(tree.body)

    in_definitions, elsewhere = _mentioned_names(tree)
    assignments = sorted(top_level.lost_assignments(in_definitions))
    imports = sorted(top_level.lost_imports(in_definitions | elsewhere))
    lines: dict[int, str] = {}
    for number, effect in assignments + imports:
        lines.setdefault(number, effect)
    return lines


# ---------------------------------------------------------------- the names that a script uses


def _mentioned_names(tree: ast.Module) -> tuple[set[str], set[str]]:
    """Returns the dotted names in functions and classes, and those in the rest of the script.

    The imports of the top level do not count.
    """
    in_definitions: set[str] = set()
    elsewhere: set[str] = set()
    todo: list[tuple[ast.AST, set[str]]] = [(tree, elsewhere)]
    while todo:  # no recursion, since a long sum is a deep tree
        node, names = todo.pop()
        if isinstance(node, _DEFINITIONS):
            names = in_definitions

        match node:
            case ast.Constant():
                continue
            case ast.Name(name):
                names.add(name)
                continue
            case ast.Attribute():
                names.add(_dotted_name(node))
            case ast.Import() | ast.ImportFrom() if names is in_definitions:
                names |= _words(node)
            case (  # strings in these places contain names
                ast.arg(annotation=ast.expr() as part)
                | ast.FunctionDef(returns=ast.expr() as part)
                | ast.AsyncFunctionDef(returns=ast.expr() as part)
                | ast.Assign(targets=[ast.Name("__all__")], value=part)
                | ast.AugAssign(target=ast.Name("__all__"), value=part)
                | ast.AnnAssign(target=ast.Name("__all__"), value=ast.expr() as part)
                | ast.AnnAssign(annotation=part)
                | ast.Call(ast.Name("cast" | "eval") | ast.Attribute(attr="cast"), [part, *_])
            ):
                names |= _words(part)
        todo += [(child, names) for child in ast.iter_child_nodes(node)]
    return in_definitions, elsewhere


def _dotted_name(node: ast.expr) -> str:
    """Returns "a.b.c", or ".c" for `f().c`."""
    path = ""
    while isinstance(node, ast.Attribute):
        path = f".{node.attr}{path}"
        node = node.value
    return getattr(node, "id", "") + path


def _words(node: ast.AST) -> set[str]:
    """Returns the dotted names in some code and in its strings, with their parents."""
    return _with_parents(re.findall(r"[\w.]+", ast.unparse(node)))


def _with_parents(names: Iterable[str]) -> set[str]:
    """Returns "a.b" and "a" for "a.b"."""
    found = set()
    for whole in names:
        name = whole
        while name and name not in found:
            found.add(name)
            name = name.rpartition(".")[0]
    return found


# ---------------------------------------------------------------- what "spawn" would run


class _Import(NamedTuple):
    line: int
    module: str
    names: set[str]
    """How the script would mention what it has imported."""


class _Assignment(NamedTuple):
    line: int
    variable: str
    """The name with which the target begins."""
    origin: str
    """The full name of that variable's value, such as "os.environ"."""
    target: str
    """The target up to its first subscript, since even a key may be a secret."""


class _TopLevel:
    """Collects the imports and assignments that a worker of "spawn" would run."""

    def __init__(self, variables: Mapping[str, Any], modules: Mapping[str, Any]) -> None:
        self._variables = variables
        self._modules = modules
        self._imports: list[_Import] = []
        self._assignments: list[_Assignment] = []

        # By identity, since even `isinstance` wakes a lazy object.
        names = {id(module): name for name, module in modules.items() if module is not None}
        self._module_variables = {
            variable: names[id(value)]
            for variable, value in variables.items()
            if id(value) in names
        }
        self._origins = dict(self._module_variables)
        """The full name of each variable that is imported, at the statement that is being read."""
        self._conditions = {"TYPE_CHECKING": False}
        """Variables whose value in a worker is known, as after `MAIN = __name__ == "__main__"`."""

    def read(self, nodes: Iterable[ast.AST], *, is_only_there: bool = False) -> None:
        """Follows statements in their order. `is_only_there` means that the program skips them."""
        for node in nodes:
            match node:
                case ast.Call(ast.Name("setattr" | "delattr"), [owner, ast.expr() as key, *_]):
                    attribute = key.value if isinstance(key, ast.Constant) else ""
                    self._assign(ast.Attribute(owner, str(attribute)), node.lineno)
                case ast.Call() | ast.Lambda() | ast.BinOp() | ast.Dict() | ast.Constant():
                    continue  # most nodes are in these, where hardly anybody assigns
                case _ if isinstance(node, _DEFINITIONS):
                    continue
                case ast.If(test) if (is_true := self._in_worker(test)) is not None:
                    branch = node.body if is_true else node.orelse
                    is_guard = "__name__" in ast.unparse(test)
                    self.read(branch, is_only_there=is_only_there or is_guard)
                    continue
                case ast.Assign([ast.Name(name)], ast.Compare() as test):
                    if (is_true := self._in_worker(test)) is not None:
                        self._conditions[name] = is_true
                case ast.Import() | ast.ImportFrom():
                    for alias in node.names:
                        self._import(node, alias, alias.lineno, is_only_there)
                case ast.Name(name, ast.Store()) if name not in self._module_variables:
                    self._origins.pop(name, None)
                case ast.Attribute() | ast.Subscript() if not isinstance(node.ctx, ast.Load):
                    self._assign(node, node.lineno)
            self.read(ast.iter_child_nodes(node), is_only_there=is_only_there)

    def _in_worker(self, test: ast.expr) -> bool | None:
        """Returns the value of a condition in a worker of "spawn", or None if it is not known."""
        match test:
            case ast.Constant(value):
                return bool(value)
            case ast.Name(name) | ast.Attribute(attr="TYPE_CHECKING" as name):
                return self._conditions.get(name)
            case ast.UnaryOp(ast.Not(), operand):
                if (is_true := self._in_worker(operand)) is not None:
                    return not is_true
            case ast.BoolOp(operator, operands):
                decisive = isinstance(operator, ast.Or)
                values = {self._in_worker(operand) for operand in operands}
                if decisive in values:
                    return decisive
                if None not in values:
                    return not decisive
            case ast.Compare() | ast.Call():
                words = _words(test)
                if "__name__" in words and words & {"__main__", "__mp_main__"}:
                    operators = getattr(test, "ops", [None])
                    is_negated = isinstance(operators[0], ast.NotEq | ast.NotIn | ast.IsNot)
                    return ("__mp_main__" in words) != is_negated
        return None

    def _import(
        self, node: ast.Import | ast.ImportFrom, alias: ast.alias, line: int, is_only_there: bool
    ) -> None:
        name = alias.asname or alias.name
        names = {name}
        if isinstance(node, ast.Import):
            module = origin = alias.name
            if alias.asname is None:
                name = origin = name.partition(".")[0]
        else:
            package = self._variables.get("__package__")
            if node.level and not package:
                return
            module = resolve_name("." * node.level + (node.module or ""), package)
            origin = f"{module}.{alias.name}"
            if origin in self._modules:
                module = origin

        if self._modules.get(module) is None and not is_only_there:
            return  # it is optional and missing, or for another system
        if name == "*":
            content = getattr(self._modules.get(module), "__dict__", {})
            names = set(content.get("__all__", [key for key in content if key[:1] != "_"]))
        self._origins[name] = origin
        self._imports.append(_Import(line, module, names))

    def _assign(self, target: ast.expr, line: int) -> None:
        path = ""
        while isinstance(target, ast.Attribute | ast.Subscript):
            if isinstance(target, ast.Attribute):
                path = f".{target.attr}{path}"
            elif ast.unparse(target).endswith(("modules[__name__]", "modules['__main__']")):
                return
            else:
                path = ""
            target = target.value

        if isinstance(target, ast.Name) and target.id in self._origins:
            origin = self._origins[target.id]
            if _with_parents([origin + path]).isdisjoint(_ARRIVES):
                self._assignments.append(
                    _Assignment(line, target.id, origin, target.id + path.rstrip("."))
                )

    def lost_assignments(self, in_definitions: set[str]) -> Iterator[tuple[int, str]]:
        for line, variable, origin, target in self._assignments:
            # After `from module import thing`, a function that mentions it gets a current copy.
            is_module = origin in self._modules or "." not in origin
            is_named = issubclass(type(self._variables.get(variable)), type | FunctionType)
            if is_module or is_named or variable not in in_definitions:
                yield line, f"changes {target}"

    def lost_imports(self, mentioned: set[str]) -> Iterator[tuple[int, str]]:
        outside = [
            one for one in self._imports if one.module.partition(".")[0] not in _HARMLESS_IMPORTS
        ]
        used = _with_parents(one.module for one in outside if one.names & mentioned)
        for line, module, _ in outside:
            if module not in used and not self._is_part_of(module, used):
                yield line, f"imports {module}"

    def _is_part_of(self, module: str, packages: set[str]) -> bool:
        """Whether one of these packages imports the module itself, as torch does with torch.nn."""
        # Python moves a module to the end of `sys.modules` when its import is complete.
        order = list(self._modules)
        if module not in order:
            return False
        later = order[order.index(module) + 1 :]
        return not (packages & _with_parents([module])).isdisjoint(later)
