"""The tests that PROMISES.md names exist, and `make test` runs them."""

from __future__ import annotations

import ast
import re
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parent
NAMED = re.findall(r"\| `([\w/]+\.py)(?:::(\w+))?` \|$", (TESTS / "PROMISES.md").read_text(), re.M)
LONG = "pytest.mark.long"


@cache
def quick_tests(file: str) -> set[str]:
    """The functions of a file that neither it nor they mark as long."""
    body = ast.parse((TESTS / file).read_text(encoding="utf-8")).body
    settings = [ast.unparse(node) for node in body if isinstance(node, ast.Assign)]
    if any("pytestmark" in setting and LONG in setting for setting in settings):
        return set()
    return {
        node.name
        for node in body
        if isinstance(node, ast.FunctionDef) and LONG not in map(ast.unparse, node.decorator_list)
    }


@pytest.mark.parametrize(("file", "function"), NAMED, ids=["::".join(n) for n in NAMED])
def test_the_witness_of_a_promise_is_quick(file: str, function: str) -> None:
    assert function in quick_tests(file) if function else quick_tests(file)


def test_the_list_is_read() -> None:
    assert len(NAMED) > 30
