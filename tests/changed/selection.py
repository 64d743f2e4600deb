"""Decides what a change can affect."""

import re
from pathlib import PurePosixPath

from tests.changed.sources import Key

AFFECTS_ALL = re.compile(r"pyproject\.toml|requirements\.lock|tests/plugins/(?!test_).*\.py")


def mirror(path: str, tests: set[str]) -> set[str]:
    """Returns the test files in the folder that mirrors a file, or in the nearest one above it."""
    if path in tests or path.endswith(".md"):
        return {test for test in tests if test.startswith(path if path in tests else "tests/docs/")}
    folders = PurePosixPath("tests", path.removeprefix("tests/")).parents[:-2]
    found = ({test for test in tests if test.startswith(f"{folder}/")} for folder in folders)
    return next(filter(None, found), set())


def imports(text: str, path: str) -> bool:
    module = re.sub(r"(/__init__|/__main__)?\.py$", "", path).replace("/", ".")
    package, _, name = module.rpartition(".")
    ways = rf"import {module}\b(?!\.)|from {module} import|[\"' ]{module}[\"':]"  # or in a string
    ways += rf"|from {package} import (\([^)]*|.*)\b{name}\b"
    return name in text and re.search(ways, text) is not None


def affected(changed: set[Key], parts: dict, texts: dict[str, str], tests: set[str]) -> set[Key]:
    """Returns the affected parts and files. `texts` has all modules, `parts` the product's."""
    todo = [(path, name) for path, name in changed if name or path not in parts]
    found, seen = set(), set(todo)
    while todo and not seen.issuperset((test, "") for test in tests):  # stop once all are selected
        path, name = todo.pop()
        file, users = PurePosixPath(path), set()
        if AFFECTS_ALL.fullmatch(path) or file.name == "conftest.py":
            folder = f"{file.parent}/" if file.name == "conftest.py" else ""
            users = {(test, "") for test in tests if test.startswith(folder)}
        elif not name and not file.name.startswith("__"):  # modules may open it by its name
            users = {(at, "") for at in texts if at not in parts and file.name in texts[at]}
        if not name and not (path.startswith("tests/") and file.suffix == ".py"):
            found |= {(test, "") for test in mirror(path, tests)}
            package = next((f"{p}/" for p in file.parents if f"{p}/__init__.py" in parts), "/")
            found |= {(at, one) for at in parts if at.startswith(package) for one in parts[at]}
        if (path, name) in changed and not name.endswith("()"):
            found |= {(path, one) for one in parts.get(path, ())}
        for user, text in texts.items() if file.suffix == ".py" else ():
            if name.rstrip(")") in text and (user == path or imports(text, path)):
                for one, (_, words) in parts.get(user, {"": (b"", {name})}).items():
                    # Callers of a function enter it, unless they call it once, at their import.
                    is_recorded = name.endswith("()") and (one.endswith("()") or not one)
                    if not is_recorded and (name in words or one.startswith(f"{name}.")):
                        users.add((user, one))
        todo += users - seen
        seen |= users
    return found | seen
