"""No text reaches `say` without a mark that `pybabel extract` finds.

The tests of pages in a made-up language check the same for texts that pass through other functions.
"""

from __future__ import annotations

import ast

import pytest

from tests.ballot.i18n.marked import marked
from tests.ballot.messages import ROOT

pytestmark = pytest.mark.xdist_group("marked")  # only one worker extracts the texts

TEXTS = {"say": slice(1), "later": slice(1), "Phrase": slice(1), "say_count": slice(1, 3)}
"""The arguments that are texts."""


def choices(node):
    """Yields what an expression can be: both sides of a condition, or the rows of a table."""
    match node:
        case ast.IfExp():
            parts = [node.body, node.orelse]
        case ast.BoolOp() | ast.Dict():
            parts = node.values
        case ast.Subscript():
            parts = [node.value]
        case ast.Call(func=ast.Attribute(attr="get", value=table)):
            parts = [table, *node.args[1:]]
        case _:
            yield node
            return
    for part in parts:
        yield from choices(part)


def assigned(statements):
    """Yields each name with the value that it gets."""
    for node in statements:
        match node:
            case ast.Assign(targets=[ast.Name(name)]) | ast.AnnAssign(target=ast.Name(name)):
                yield name, node.value


def unmarked(source, known):
    """Returns the lines with a text that `say` can get, but no translator."""
    module, found = ast.parse(source), set()
    constants = [*assigned(module.body)]
    lines = source.split("\n")
    for function in ast.walk(module):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        first = min(node.lineno for node in (function, *function.decorator_list))
        code = "".join(lines[first - 1 : function.end_lineno])
        if not any(name in code for name in TEXTS):
            continue
        nodes = [*ast.walk(function)]
        values = [*constants, *assigned(nodes)]
        for call in nodes:
            if isinstance(call, ast.Call) and (part := TEXTS.get(getattr(call.func, "id", ""))):
                texts = [each for text in call.args[part] for each in choices(text)]
                names = {each.id for each in texts if isinstance(each, ast.Name)}
                texts += [each for name, to in values if name in names for each in choices(to)]
                found |= {each.lineno for each in texts if is_unknown(each, known)}
    return sorted(found)


def is_unknown(node, known):
    if isinstance(node, ast.Constant):
        return bool(node.value) and node.value not in known
    return isinstance(node, ast.JoinedStr)


def test_each_text_of_say_is_marked():
    known = {form for text in marked() for form in ([text] if isinstance(text, str) else text)}
    sources = {file: file.read_text("utf-8") for file in ROOT.rglob("*.py")}
    found = [
        f"{file.relative_to(ROOT)}:{line}"
        for file, source in sources.items()
        if "ballot.i18n.language" in source or "ballot.election.phrases" in source
        for line in unmarked(source, known)
    ]
    assert found == []


@pytest.mark.parametrize(
    "body",
    [
        'text = "New"; say(text)',
        'say("Old" if x else "New")',
        'say(f"Old {x}")',
        "f\"{say('New')}\"",
        'table = {1: later("Old"), 2: "New"}; say(table[x])',
        'say(table.get(x, "New"))',
        'say_count(x, "Old", "New")',
    ],
)
def test_the_check_finds_each_kind_of_missing_mark(body):
    source = f"def page(x):\n    {body}\n"
    assert unmarked(source, {"Old"}) == [2]
