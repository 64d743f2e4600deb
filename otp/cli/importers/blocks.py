"""The intermediate representation of an imported tree, and its output as commented YAML."""

from __future__ import annotations

import json
import re
import shlex
import signal
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from otp.spec.rules import ID

_PLAIN = re.compile(r"(?:[A-Za-z0-9_./]|-(?=[A-Za-z-]))[A-Za-z0-9_./@+=-]*")
_WORDS = frozenset(
    [".inf", ".nan", "null", "true", "false", "yes", "no", "on", "off", "y", "n", "~"]
)
_DURATION = re.compile(r"[0-9]{1,9}(ms|s|m|h)")
_UNPRINTABLE = re.compile("[\x00-\x1f\x7f]")

RESTARTS: dict[str, Any] = {
    "max_restarts": 100,
    "max_seconds": "1m",
    "backoff": {"initial": "1s", "max": "30s", "stable_after": "1s"},
    "give_up": "wait 1m",
}
"""For each supervisor: a broken program is tried again without end, and the others run.

As in PM2 and supervisord, a program that was up for a second restarts at once, however often it
crashes. Only one that does not get so far waits.
"""
SLOW_FAILURES = (
    "A program that runs for `stable_after` before it fails restarts without a pause.",
    "Raise that time if a program needs longer to notice that it cannot start.",
)
"""A comment for the tree, since such a program can restart about once a second, without end."""


def backoff(stable_after: str) -> dict[str, Any]:
    """The pauses of RESTARTS, for a program that needs more time to start."""
    return {**RESTARTS["backoff"], "stable_after": stable_after}


LOG_BYTES = "100M"
"""The size of a log file whose old tool has no limit. otp keeps 5 of them."""
TRUE = frozenset({"1", "true", "yes", "on", "t"})
"""What is true in an INI file."""


class Script(str):
    """A program as an argument of its interpreter. In the YAML, it keeps its lines."""

    __slots__ = ()


class CommandLine(list[str]):
    """The words of a line with variables. In the YAML, it is split after they are replaced."""

    def __init__(self, line: str) -> None:
        super().__init__(shlex.split(line))
        self.line = line


class Block(msgspec.Struct):
    """A child or supervisor in the YAML output: its fields, the comments above it, its children.

    With `commented_out`, the whole block is written as a comment.
    """

    fields: dict[str, Any]
    comments: list[str] = []
    children: list[Block] | None = None
    commented_out: bool = False


class Imported(msgspec.Struct):
    """A tree, and warnings about settings that could not be converted.

    `examples` has a valid value for each variable of the tree that a number would not suit.
    """

    root: Block
    warnings: list[str] = []
    examples: dict[str, str] = {}

    def warn(self, where: str, text: str, block: Block | None = None) -> None:
        """Warns once, and writes the text above `block`, so that it is also in the YAML."""
        if (warning := f"{where} {text}") not in self.warnings:
            self.warnings.append(warning)
        comment = warning if block is self.root else text
        if block is not None and comment not in block.comments:
            block.comments.append(comment)

    def switch(self, name: str, value: str | None, where: str, block: Block) -> str:
        """Returns `${NAME}` for `autostart`. `value` is that of the variable in this shell."""
        self.examples[name] = "true"
        if value not in ("true", "True", "TRUE", "false", "False", "FALSE"):
            now = "not set" if value is None else repr(value)
            text = f"autostart: set {name} to true or false for otp; in this shell it is {now}"
            self.warn(where, text, block)
        return f"${{{name}}}"


class Ids:
    """Makes unique and valid ids from names."""

    def __init__(self) -> None:
        self._used: set[str] = set()

    def make(self, name: str) -> str:
        """Returns the name, or one that resembles it."""
        base = name if ID(name) is None else re.sub(r"[^\w.+=-]", "-", name)[:100] or "x"
        unique, number = base, 2
        while unique in self._used:
            unique, number = f"{base}-{number}", number + 1
        self._used.add(unique)
        return unique


def at_once(block: Block) -> Block:
    """Lets the children of a supervisor start and stop at the same time, if otp allows that.

    Otherwise, the time to stop them all is the sum of their `shutdown` times.
    """
    children = [child for child in block.children or () if not child.commented_out]
    if len(children) > 1 and all(c.children is None for c in children):
        block.fields["parallel"] = True
    return block


def fixed_text(key: str, name: str, value: str) -> str:
    """The warning for a setting whose variable is replaced once, by the import."""
    return f"{key}: fixed at {value}, its value in this shell; changing {name} later has no effect"


def signal_name(text: str) -> str:
    """Returns SIGTERM for "TERM", "sigterm" and "15"."""
    text = text.strip().upper()
    if text.isdecimal() and int(text) in signal.valid_signals():
        return signal.Signals(int(text)).name
    return f"SIG{text.removeprefix('SIG')}"


def literal(text: str) -> str:
    """Escapes `${`, which starts a variable in YAML trees."""
    return text.replace("${", "$${")


def with_variables(text: str) -> str:
    """As `literal`, but keeps variables whose `$` was replaced by a zero byte."""
    return literal(text).replace("\0{", "${")


def to_yaml(root: Block) -> str:
    """The tree as YAML."""
    return "".join(f"{line.rstrip(' ')}\n" for line in _lines(root, first=""))


def _lines(block: Block, *, first: str) -> Iterator[str]:
    """Yields the lines of a block. `first` is the prefix of its first field.

    The prefix is the indentation, followed by `- ` for a list item.
    """
    indent = " " * len(first)
    before = first[:-2] if first else ""
    for comment in block.comments:
        yield from (f"{before}# {line}" for line in _UNPRINTABLE.sub(" ", comment).splitlines())
    if block.commented_out:
        kept = msgspec.structs.replace(block, comments=[], commented_out=False)
        yield from (f"{before}# {line}" for line in _lines(kept, first="- "))
        return
    lines = [line for key, value in block.fields.items() for line in _field(key, value)]
    yield f"{first}{lines[0]}"
    yield from (f"{indent}{line}" for line in lines[1:])
    if block.children is not None:
        enabled = [child for child in block.children if not child.commented_out]
        yield f"{indent}children:{'' if enabled else ' []'}"
        for child in block.children:
            yield from _lines(child, first=f"{indent}  - ")


def _field(key: str, value: Any) -> Iterator[str]:
    if not (isinstance(value, list) and any(isinstance(element, Script) for element in value)):
        yield f"{key}: {flow(value)}"
        return
    yield f"{key}:"
    for element in value:
        if isinstance(element, Script):
            yield "  - |-"
            yield from (f"    {line}" for line in element.splitlines())
        else:
            yield f"  - {flow(element)}"


def flow(value: Any) -> str:
    """A value in YAML flow style, on one line."""
    if isinstance(value, CommandLine):
        return flow({"split": value.line})
    if isinstance(value, dict):
        return f"{{{', '.join(f'{flow(key)}: {flow(one)}' for key, one in value.items())}}}"
    if isinstance(value, Sequence) and not isinstance(value, str):
        return f"[{', '.join(map(flow, value))}]"
    if not isinstance(value, str):
        return json.dumps(value)
    if _DURATION.fullmatch(value):
        return value
    if _PLAIN.fullmatch(value) and value.lower() not in _WORDS and not value[0].isdigit():
        return value
    quoted = json.dumps(value, ensure_ascii=False)
    return "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in quoted)


_ASSIGNED = re.compile(r"([A-Za-z_][A-Za-z0-9_]*)=([A-Za-z0-9_./:@+,-]*)\s+")
_SHELL = re.compile(r"[$|&;<>()`*?\[\]~#!{}\\\n]")
_JOINED = re.compile(r"[|&;()<>`\n]|(?:^|\s)[{!]")
_BUILTINS = frozenset(
    [".", ":", "cd", "command", "eval", "exit", "export", "source", "trap", "ulimit", "unset"]
)
"""Commands that only a shell has."""
WATCH = re.compile(r"(?:--|:|\s)watch\b")
"""Programs that wait for changes, such as `tailwindcss --watch`. They exit when stdin ends."""
OPEN_STDIN = "exec <> <(:); "
"""For bash: an stdin that does not end. It is a pipe whose other end the program has, too."""
_EXEC = re.compile(r"\s*exec\s+(?=\S)")


def with_stdin(words: Sequence[str]) -> list[str]:
    """The command, with an stdin that does not end if it waits for changes."""
    line = shlex.join(words)
    return ["bash", "-c", f"{OPEN_STDIN}exec {line}"] if WATCH.search(line) else [*words]


def split_command(command: str, shell: Sequence[str] = ("sh", "-c")) -> tuple[
    dict[str, str], list[str], bool
]:  # fmt: skip
    """Splits the line of a shell into its variables and its words.

    The last value says whether a shell keeps running above the program. Both then need the signal
    to exit.
    """
    rest, env = command, {}
    while matched := _ASSIGNED.match(rest):
        env[matched[1]] = matched[2]
        rest = rest[matched.end() :]
    program = _EXEC.sub("", rest, count=1) if _EXEC.match(rest) else rest
    try:
        words = shlex.split(program)
    except ValueError:  # unbalanced quotes: the shell will report them
        words = []
    is_builtin = bool(words) and words[0] in _BUILTINS
    if WATCH.search(program):
        shell = ["bash", "-c"] if shell[0] == "sh" else shell
        stays = is_builtin or bool(_JOINED.search(program))
        return env, [*shell, f"{OPEN_STDIN}{rest if stays else f'exec {program}'}"], stays
    if words and not _SHELL.search(program) and "=" not in words[0] and not is_builtin:
        return env, words, False
    if is_builtin or _JOINED.search(program) or "=" in (program.split(None, 1) or [""])[0]:
        return env, [*shell, rest], True
    # `exec` replaces the shell, so that the program itself receives signals.
    return env, [*shell, f"exec {program}"], False


def log_file(
    imported: Imported, where: str, block: Block, paths: Sequence[str], **limits: Any
) -> None:
    """Gives a child its own log file, with the lines as the program writes them.

    `limits` are `max_bytes` and `files`. otp writes both streams to the first of these `paths`.
    Most tools never rotate: then, enough of the output is kept.
    """
    first, *others = dict.fromkeys(paths)
    if first.startswith("~/"):
        first = f"${{HOME}}{first[1:]}"
    # Other programs read it, such as those for access logs.
    written = {"file": first, "format": "raw", "mode": "0644"}
    block.fields["logs"] = {**written, "max_bytes": LOG_BYTES, **limits}
    imported.root.fields.setdefault("node", {}).setdefault("logs", {})["format"] = "text"
    if others:
        imported.warn(
            where, f"{', '.join(others)}: will not be written; all output goes to {first}", block
        )
