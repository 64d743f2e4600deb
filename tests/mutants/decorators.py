"""Deals with decorated functions, which mutmut leaves out without a word."""

from __future__ import annotations

import ast

MUTATED = ([], ["staticmethod"], ["classmethod"])


def functions(source: str) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    nodes = ast.walk(ast.parse(source))
    return [node for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def decorators(function: ast.FunctionDef | ast.AsyncFunctionDef) -> list[str]:
    return [ast.unparse(decorator) for decorator in function.decorator_list]


def expose_properties(source: str) -> str:
    """Replaces `@property` with `name = property(name)`, since many of our rules are properties."""
    lines = source.split("\n")
    for function in functions(source):
        if decorators(function) == ["property"]:
            indent = " " * function.col_offset
            name = function.name
            lines[function.decorator_list[0].lineno - 1] = ""
            lines[function.end_lineno - 1] += f"\n{indent}{name} = property({name})"
    return "\n".join(lines)


def left_out(source: str) -> list[str]:
    """Returns the names of the functions that get no mutants because of their decorators."""
    return [function.name for function in functions(source) if decorators(function) not in MUTATED]
