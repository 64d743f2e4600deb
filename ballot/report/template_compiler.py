"""Configures how Jinja compiles templates. Only this module needs Jinja2 to be imported."""

from __future__ import annotations

import re
from collections.abc import Iterator
from types import CodeType

from jinja2.bccache import Bucket, BytecodeCache
from jinja2.ext import Extension
from jinja2.lexer import Token, TokenStream
from markupsafe import escape

FILTER = "exact"
CHARS_MAX = 1_000
"""More text before a value never matters."""

_FIELD = re.compile(
    r'(?<![\w-])(?:action|for|href|id|name|value)="[^"<>]*\Z|<textarea\b[^<>]*>[^<]*\Z'
)


class ExactFields(Extension):
    """Adds the filter `exact` to each value of a field: `{{ x }}` is read as `{{ (x)|exact }}`.

    Templates show each value as `html.shown` returns it. But what a browser sends back must be what
    it got: else a page would change a text that nobody has edited.
    """

    def filter_stream(self, stream: TokenStream) -> Iterator[Token]:
        """Yields the tokens of a template."""
        before, is_field = "", False
        for token in stream:
            if token.type == "data":
                before = f"{before}{token.value}"[-CHARS_MAX:]
            elif token.type == "variable_begin":
                is_field = _FIELD.search(before) is not None
            if is_field and token.type == "variable_end":
                for type, value in (("rparen", ")"), ("pipe", "|"), ("name", FILTER)):
                    yield Token(token.lineno, type, value)
            yield token
            if is_field and token.type == "variable_begin":
                yield Token(token.lineno, "lparen", "(")


class Unindented(Extension):
    """Leaves out the indentation of templates, so that it costs no bytes and adds no spaces."""

    def preprocess(self, source: str, name: str | None, filename: str | None = None) -> str:
        """Returns the source of a template without spaces at the start of its lines."""
        return re.sub(r"(?m)^ +", "", source)


class _Compiled(BytecodeCache):
    """Compiles a template once in a process, however many packages use it."""

    def __init__(self) -> None:
        self._code: dict[str, CodeType | None] = {}

    def load_bytecode(self, bucket: Bucket) -> None:
        bucket.code = self._code.get(bucket.key)

    def dump_bytecode(self, bucket: Bucket) -> None:
        self._code[bucket.key] = bucket.code


COMPILED = _Compiled()

exact = escape
"""HTML that the browser reads as exactly this text."""
