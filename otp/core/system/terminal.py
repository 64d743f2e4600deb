"""Wraps text for a terminal. Commands import this only if they write to one."""

from __future__ import annotations

import os
import re
from typing import TextIO

from otp.core.text import width_of as width_of  # noqa: PLC0414 (callers measure what they wrap)
from otp.core.text import without_colours

_PROGRAM = r"(?:ballot [a-z-]+(?![\w:-])|export [A-Z_]+=|pipx inject|(?:uv |\S+ -m )?pip install)"
_QUOTED = "'[^']*'|\"[^\"]*\""
_COMMAND = rf"(?:^|(?<=[: ] )){_PROGRAM}(?:{_QUOTED}|.)*?(?= \((?:see )?`|; (?!ballot )|$)"
"""Matches a command without backticks. It follows a colon, or has a line of its own."""
_WORD = re.compile(rf"( *)({_COMMAND};?|(?:`[^`]*`|(?<!\w)'[/~.][^']*'|\S)+)")
"""Matches a word with the spaces before it. A command or a quoted path counts as one word."""


def columns_of(stream: TextIO) -> int:
    """Returns the width of the terminal behind a stream, or 0 if it is unknown."""
    try:
        return os.get_terminal_size(stream.fileno()).columns
    except OSError, ValueError:
        return 0


def shorten(text: str, columns: int) -> str:
    """Cuts a text to this width, and marks the cut with dots. It may have one colour."""
    if width_of(text) <= columns:
        return text
    plain = without_colours(text)
    kept = plain[:columns]
    while kept and width_of(f"{kept}...") > columns:
        kept = kept[:-1]
    return text.replace(plain, f"{kept}...")


def wrap(text: str, columns: int, hanging: int = 2) -> list[str]:
    """Breaks one line between words, and indents the further lines by `hanging` spaces.

    A path or a command stays whole, even if it is too long, so that it can be copied. `textwrap`
    would break commands at their spaces.
    """
    if not columns or width_of(text) <= columns:
        return [text]
    lines = [""]
    for spaces, word in _WORD.findall(text):
        has_words = len(lines[-1]) > hanging  # a label such as "note: " keeps its first word
        if has_words and width_of(lines[-1] + spaces + word) > columns:
            lines.append(" " * hanging + word)
        else:
            lines[-1] += spaces + word
    return lines


def wrap_text(text: str, stream: TextIO) -> str:
    """Wraps each line for the terminal behind a stream, and keeps indented lines indented."""
    lines = []
    for line in text.split("\n"):
        indent = len(line) - len(line.lstrip(" "))
        item = re.match(r" +\w  ", line)  # an answer with its key
        lines += wrap(line, columns_of(stream), item.end() if item else indent + 2)
    return "\n".join(lines)
