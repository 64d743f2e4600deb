"""Decides what a change can affect."""

import re
from pathlib import PurePosixPath

from tests.changed.sources import PRODUCT, Key, Part

AFFECTS_ALL = re.compile(r"pyproject\.toml|requirements\.lock|tests/plugins/(?!test_).*\.py")
READS_THE_SOURCE = re.compile(r"tests/(pinned/test_pin|repository/test_tidy|docs/test_references)")


def mirror(path: str, tests: set[str]) -> set[str]:
    """Returns the test files in the folder that mirrors a file, or in the nearest one above it."""
    if path in tests or path.endswith(".md"):
        return {test for test in tests if test.startswith(path if path in tests else "tests/docs/")}
    folders = PurePosixPath("tests", path.removeprefix("tests/")).parents[:-2]
    found = ({test for test in tests if test.startswith(f"{folder}/")} for folder in folders)
    return next(filter(None, found), set())


def imports(text: str, path: str) -> bool:
    """True if the text imports this module, or names it in a string."""
    module = re.sub(r"(/__init__|/__main__)?\.py$", "", path).replace("/", ".")
    package, _, name = module.rpartition(".")
    ways = rf"import {module}\b(?!\.)|from {module} import|[\"' ]{module}[\"':]"
    ways += rf"|from {package} import (\([^)]*|.*)\b{name}\b"
    return name in text and re.search(ways, text) is not None


def affected(
    changed: set[Key], parts: dict[str, dict[str, Part]], texts: dict[str, str], tests: set[str]
) -> tuple[set[Key], set[str]]:
    """Returns the functions whose tests must run, and the test files that must run in any case.

    A changed constant or class affects every function of its file, and whatever names it in the
    files that import it. `texts` has all Python files, and `parts` those of the product.
    """
    whole = {path for path, name in changed if not name.endswith("()")} & set(parts)
    found = changed | {(at, name) for at in whole for name in parts[at] if name.endswith("()")}
    is_in_product = any(path.startswith(PRODUCT) for path, _ in changed)
    todo, files = list(changed), set(filter(READS_THE_SOURCE.match, tests if is_in_product else ()))
    while todo:
        path, name = todo.pop()
        file, users = PurePosixPath(path), set()
        if name.endswith("()") or name == "*":
            continue
        if AFFECTS_ALL.fullmatch(path):
            files |= tests
        elif file.name == "conftest.py":
            files |= {test for test in tests if test.startswith(f"{file.parent}/")}
        elif file.suffix != ".py" or not path.startswith((*PRODUCT, "tests/")):
            files |= mirror(path, tests) | {test for test in tests if file.name in texts[test]}
            package = next((f"{p}/" for p in file.parents if f"{p}/__init__.py" in parts), "/")
            found |= {(at, one) for at in parts if at.startswith(package) for one in parts[at]}
        for user, text in texts.items() if file.suffix == ".py" else ():
            if name in text and (user == path or imports(text, path)):
                users |= {(user, "")} if user not in parts else set()
                for one, part in parts.get(user, {}).items():
                    if name in part.words or (user == path and one.startswith(f"{name}.")):
                        users.add((user, one))
        todo += users - found
        found |= users
    return {key for key in found if key[1].endswith("()")}, files | tests & {at for at, _ in found}
