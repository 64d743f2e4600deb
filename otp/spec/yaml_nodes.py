"""Parses YAML into nodes that keep their line and column, for error messages.

* Every scalar keeps the text that the user wrote. `core` converts unquoted scalars to values:
  `null`, `~` and nothing, `true`, `false`, numbers as in JSON, `.inf`, `-.inf` and `.nan`.
  Everything else is text, also `on`, `yes`, `0755`, `12:30` and dates. Keys are always text.
* A duplicate key is a problem. A mapping's own keys override those merged with `<<`.
* `${NAME}` and `${NAME:-default}` in values are replaced from the environment. This happens after
  parsing, so a variable cannot add structure. The default also replaces an empty variable. `$${`
  stands for `${`.
* Size, depth and the expansion of aliases are limited.
"""

from __future__ import annotations

import functools
import math
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import yaml

from otp.core.errors import Problem, SpecError
from otp.core.text import format_value

# A tree with a thousand children has about 100 KB. The limit bounds time and memory of parsing.
FILE_BYTES_MAX = 1_000_000
# 32 levels of supervisors take two levels each. The rest is for `args`.
NESTING_MAX = 96
# libyaml 0.2.6 and later has its own limit, and may reach it before our own check does.
_LIBYAML_TOO_DEEP = "exceeded maximum nesting depth"
# Of all included files together, also after aliases are expanded ("billion laughs").
NODES_MAX = 100_000
# The length of all expanded variables together.
VARIABLE_CHARS_MAX = 10_000_000
# Each problem costs memory.
PROBLEMS_MAX = 1_000
# The number of trees that an error message lists.
SHOWN_MAX = 20

_TOO_DEEP = f"nested deeper than {NESTING_MAX} levels"
_CLOSE_QUOTE = "close the quote"
_HINTS = {
    "end of stream, while scanning a quoted scalar": _CLOSE_QUOTE,
    "while parsing a block": "check the indentation of this line",
    "<block end>": "check the indentation of this line",
    "while parsing a flow": "check brackets and commas",
    "mapping values are not allowed": "check the indentation, and put text with `: ` in quotes",
    "scanning an alias": "put text that begins with * in quotes",
    "cannot start any token": "put text that begins with a special character in quotes",
    "undefined alias": "define it with `&name` above, or put text that begins with * in quotes",
}
"""Advice for common messages of the YAML parsers."""

_PLAIN, _TEXT = "plain", "tag:yaml.org,2002:str"
_NULL = {"", "~", "null", "Null", "NULL"}
_CONSTANTS: dict[str, Any] = {
    **dict.fromkeys(_NULL),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    **{".inf": float("inf"), "-.inf": -float("inf"), ".nan": float("nan")},
}
_INT = re.compile(r"-?(0|[1-9][0-9]{0,299})")
_FLOAT = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
# Possessive (`+` after a quantifier): where no `}` comes, nothing is tried again.
_VARIABLE = re.compile(r"\$\$\{|\$\{([A-Za-z_][A-Za-z0-9_]*+)(?:(:-)([^}]{0,999}+))?\}|\$\{")
_UNPRINTABLE = re.compile(
    "[^\x09\x0a\x0d\x20-\x7e\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]"
)


class Mark(NamedTuple):
    """A place in a file; line and column count from 1."""

    file: str
    line: int
    column: int

    @classmethod
    def of(cls, parsed: yaml.Node | yaml.Event, file: str) -> Mark:
        """Returns the place at which a node or an event of PyYAML begins."""
        return cls(file, *_from_1(parsed.start_mark))


class ScalarNode(NamedTuple):
    """A YAML scalar as written. `plain` means unquoted, `variable` that it is just `${NAME}`."""

    mark: Mark
    text: str
    plain: bool
    variable: bool = False


class ListNode(NamedTuple):
    """A list, in block or flow style."""

    mark: Mark
    items: list[Node]


class MappingEntry(NamedTuple):
    """The place of a key, and its value."""

    key: Mark
    value: Node


class MappingNode(NamedTuple):
    """A mapping with text as keys."""

    mark: Mark
    entries: dict[str, MappingEntry]


Node = ScalarNode | ListNode | MappingNode


def core(node: Node) -> Any:
    """The node as None, bool, int, float, str, list or dict."""
    if isinstance(node, ListNode):
        return [core(item) for item in node.items]
    if isinstance(node, MappingNode):
        return {key: core(entry.value) for key, entry in node.entries.items()}
    if not node.plain:
        return node.text
    if node.text in _CONSTANTS:
        return _CONSTANTS[node.text]
    if _INT.fullmatch(node.text):
        return int(node.text)
    number = float(node.text) if _FLOAT.fullmatch(node.text) else math.inf
    return number if math.isfinite(number) else node.text


def typed(node: Node) -> Any:
    """As `core`, for a field that expects numbers or booleans.

    A variable counts as unquoted, since YAML needs quotes around it within `{..}` and `[..]`.
    """
    if isinstance(node, ListNode):
        return [typed(item) for item in node.items]
    if isinstance(node, ScalarNode) and node.variable:
        return core(node._replace(plain=True))
    return core(node)


def is_null(node: Node) -> bool:
    """Returns whether the value is `null`, `~` or missing."""
    return isinstance(node, ScalarNode) and node.plain and node.text in _NULL


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """Parses YAML without inferring types: a scalar's tag is _PLAIN, or _TEXT if quoted."""

    def resolve(self, kind: type[yaml.Node], value: Any, implicit: Any) -> str:
        if kind is yaml.ScalarNode:
            return _PLAIN if implicit[0] else _TEXT
        return "map" if kind is yaml.MappingNode else "seq"


def parse(text: str, file: str) -> list[yaml.Node]:
    """The documents of a YAML text as PyYAML's nodes. Raises SpecError for invalid YAML."""
    if len(text) > FILE_BYTES_MAX:
        raise _error(f"the file is larger than {FILE_BYTES_MAX:,} bytes", file)
    if bad := _UNPRINTABLE.search(text, 1 if text.startswith("\ufeff") else 0):
        before = text[: bad.start()]
        line, column = before.count("\n") + 1, len(before) - before.rfind("\n")
        raise _error(f"the character {bad[0]!r} is not allowed in YAML", file, (line, column))
    try:
        _check_size(text, file)
        return list(yaml.compose_all(text, _Loader))
    except yaml.MarkedYAMLError as error:
        raise _syntax(error, text, file) from None


def events(text: str) -> Iterator[yaml.Event]:
    """The events of a YAML text. Unlike its nodes, they have the anchors and the tags as typed."""
    yield from yaml.parse(text, _Loader)


def choose(documents: list[yaml.Node], file: str, tree: str | None) -> yaml.Node:
    """The only document that is not empty, or the document with the id `tree`."""
    full = [d for d in documents if not (isinstance(d, yaml.ScalarNode) and d.value == "")]
    ids = [_id(document) for document in full]
    if tree is None and len(full) == 1:
        return full[0]
    if tree is not None and ids.count(tree) == 1:
        return full[ids.index(tree)]
    available = ", ".join(format_value(name) for name in ids[:SHOWN_MAX]) or "none"
    if tree is not None:
        count = "no tree" if tree not in ids else f"{ids.count(tree)} trees"
        raise _error(f"{count} with the id {format_value(tree)}; the file has {available}", file)
    if not full:
        raise _error("the file is empty: write a supervisor with `id:` and `children:`", file)
    raise _error(f"the file has {len(full)} trees: choose {available} with `tree`", file)


def without_keys(document: yaml.Node, prefix: str) -> yaml.Node:
    """Drops the root's keys with this prefix. Aliases of their values still work."""
    if not isinstance(document, yaml.MappingNode):
        return document
    kept = [
        (key, value)
        for key, value in document.value
        if not (isinstance(key, yaml.ScalarNode) and key.value.startswith(prefix))
    ]
    return yaml.MappingNode(document.tag, kept, document.start_mark, document.end_mark)


def _id(document: yaml.Node) -> str:
    pairs = document.value if isinstance(document, yaml.MappingNode) else []
    return next((str(value.value) for key, value in pairs if key.value == "id"), "?")


def _check_size(text: str, file: str) -> None:
    """Raises SpecError for a text that is too deep or long to compose, which recurses in C."""
    depth = nodes = 0
    for event in events(text):
        if isinstance(event, yaml.CollectionStartEvent):
            depth += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1
        nodes += isinstance(event, yaml.NodeEvent)
        if depth > NESTING_MAX:
            raise _error(_TOO_DEEP, file, _from_1(event.start_mark))
        if nodes > NODES_MAX:
            message = f"the file has more than {NODES_MAX:,} values"
            raise _error(message, file, _from_1(event.start_mark))


def _error(message: str, file: str, at: tuple[int, int] | None = None) -> SpecError:
    line, column = at or (None, None)
    return SpecError([Problem(message, file, line, column)])


def _syntax(error: yaml.MarkedYAMLError, text: str, file: str) -> SpecError:
    """Returns the error of a YAML parser, with advice if its message is in _HINTS."""
    what = ", ".join(part for part in (error.problem, error.context) if part)
    hint = next((f"; {hint}" for part, hint in _HINTS.items() if part in what), "")
    is_open_quote = hint == f"; {_CLOSE_QUOTE}"
    mark = (is_open_quote and error.context_mark) or error.problem_mark or error.context_mark
    if mark is None:
        return _error(f"invalid YAML: {what}{hint}", file)
    if error.problem == _LIBYAML_TOO_DEEP:
        return _error(_TOO_DEEP, file, _from_1(mark))
    line = text.split("\n")[mark.line : mark.line + 1]
    if line and "\t" in line[0][: len(line[0]) - len(line[0].lstrip())]:
        return _error("invalid YAML: indent with spaces, not with tabs", file, _from_1(mark))
    return _error(f"invalid YAML: {what}{hint}", file, _from_1(mark))


def _from_1(mark: Any) -> tuple[int, int]:
    """Line and column of a parser's mark, which counts from 0."""
    return mark.line + 1, mark.column + 1


class Reader:
    """Converts PyYAML's nodes and collects problems, for a tree with all its included files.

    It keeps only the first problem of each place, since others usually follow from the first.
    """

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._environ = environ
        self._problems: dict[tuple[str, int | None, int | None], Problem] = {}
        self._scalars: dict[yaml.ScalarNode, str] = {}  # so that aliases are expanded once
        self._nodes = 0
        self._chars = 0

    def problem(self, mark: Mark, message: str) -> None:
        """Reports a problem at a place."""
        if len(self._problems) < PROBLEMS_MAX:
            self._problems.setdefault(mark, Problem(message, *mark))

    def raise_problems(self) -> None:
        """Raises SpecError with all problems, if any, in the order of files and lines."""
        files = list(dict.fromkeys(mark[0] for mark in self._problems))
        problems = sorted(
            self._problems.values(), key=lambda p: (files.index(p.file or ""), p.line, p.column)
        )
        if problems:
            raise SpecError(problems)

    def read(self, node: yaml.Node, file: str, depth: int = 0) -> Node:
        """Converts a node, with aliases, merges and variables expanded."""
        mark = Mark.of(node, file)
        self._nodes += 1
        if self._nodes > NODES_MAX or depth > NESTING_MAX:
            self.problem(mark, "aliases expand to too many values; does one contain itself?")
            self.raise_problems()
        if isinstance(node, yaml.ScalarNode):
            return self._scalar(node, mark)
        if node.tag not in ("map", "seq"):
            self.problem(
                mark, f"tags such as {format_value(node.tag)} are not supported: remove the tag"
            )
        if isinstance(node, yaml.MappingNode):
            return MappingNode(mark, self._entries(node, file, depth))
        return ListNode(mark, [self.read(item, file, depth + 1) for item in node.value])

    def _scalar(self, node: yaml.ScalarNode, mark: Mark) -> ScalarNode:
        if node.tag not in (_PLAIN, _TEXT):
            self.problem(
                mark, f"tags such as {format_value(node.tag)} are not supported: remove the tag"
            )
        if node not in self._scalars:
            expand = functools.partial(self._variable, mark)
            self._scalars[node] = _VARIABLE.sub(expand, node.value)
        whole = _VARIABLE.fullmatch(node.value)
        return ScalarNode(mark, self._scalars[node], node.tag == _PLAIN, bool(whole and whole[1]))

    def _variable(self, mark: Mark, match: re.Match[str]) -> str:
        if match[0] == "$${":
            return "${"
        name, has_default, default = match.groups()
        value = self._environ.get(name) if name else None
        if has_default:
            value = value or default
        if name is None:
            self.problem(
                mark, "invalid variable: write ${NAME} or ${NAME:-default}, or $${ for a literal ${"
            )
        elif value is None and name == "OTP_PID":
            advice = "leave out the braces, and use a shell: [sh, -c, 'kill $OTP_PID']"
            self.problem(mark, f"OTP_PID is set only when `stop_command` runs: {advice}")
        elif value is None:
            default = f"${{{name}:-default}}"
            self.problem(mark, f"environment variable {name} is not set: set it, or use {default}")
        self._chars += len(value or "")
        if self._chars > VARIABLE_CHARS_MAX:
            self.problem(mark, f"variables expand to more than {VARIABLE_CHARS_MAX:,} characters")
            self.raise_problems()
        return match[0] if value is None else value

    def _entries(self, node: yaml.MappingNode, file: str, depth: int) -> dict[str, MappingEntry]:
        own: dict[str, MappingEntry] = {}
        merged: dict[str, MappingEntry] = {}
        for key, value in node.value:
            mark = Mark.of(key, file)
            if not isinstance(key, yaml.ScalarNode):
                self.problem(mark, "a key must be text")
            elif key.tag == _PLAIN and key.value == "<<":
                for source in self._merged(value, file, depth):
                    merged = source | merged
            elif key.value in own:
                line = own[key.value].key.line
                self.problem(
                    mark,
                    f"duplicate key {format_value(key.value)}: "
                    f"it is already defined on line {line}",
                )
            else:
                own[key.value] = MappingEntry(mark, self.read(value, file, depth + 1))
        return merged | own

    def _merged(self, node: yaml.Node, file: str, depth: int) -> Iterator[dict[str, MappingEntry]]:
        value = self.read(node, file, depth + 1)
        for source in value.items if isinstance(value, ListNode) else [value]:
            if isinstance(source, MappingNode):
                yield source.entries
            else:
                self.problem(source.mark, "`<<` needs a mapping, or a list of mappings")
