"""Matches and shows a line whose newline has not arrived yet, such as a progress bar.

Neither takes anything from the line, so log files and other outputs still get it whole.
"""

from __future__ import annotations

import codecs
import re

from otp.telemetry.log_format import strip_control_sequences

SHOW_SECONDS = 1.0
"""A line is shown once it has been unfinished for this long, and refreshed at this interval."""
SHOWN_BYTES_MAX = 1024
"""So much of the end of an unfinished line is shown."""
MATCH_BYTES_MAX = 4096
"""A longer match may be found only in the whole line. Each read searches this far back, since
searching a long line again and again would take quadratic time."""
CONTEXT_CHARS = 64
"""In the end of a longer line, the search skips so much. Otherwise `^` would match there."""

_TOKENS = re.compile(r"\\.|\(\?[!>]|.", re.DOTALL)
_NEEDS_LINE_END = {"$", r"\Z", r"\z", "(?!", "(?>"}
"""With these, more text can undo a match: `ready$` matches the first half of `ready soon`."""


def decode(data: bytes) -> str:
    """Decodes UTF-8, without a last character that has arrived only in part."""
    return codecs.utf_8_decode(data, "backslashreplace", False)[0]


class EarlyMatch:
    r"""Decides whether an unfinished line matches a pattern, and will when the line goes on.

    It looks only one character ahead, which a wildcard can use up: `a.\b` passes for "aa", although
    "aabb" has no match. A stricter test would refuse `on \w+\b`, whose match always stays.
    """

    def __init__(self, pattern: re.Pattern[str]) -> None:
        self._pattern = pattern
        self._is_possible = _NEEDS_LINE_END.isdisjoint(_TOKENS.findall(pattern.pattern))

    def matches(self, text: str, *, is_cut: bool) -> bool:
        """`is_cut` says that `text` is only the end of what has arrived."""
        if not self._is_possible:
            return False
        text = text.removesuffix("\r")  # it may be the first half of the line's end
        start = CONTEXT_CHARS if is_cut else 0

        # `\b` and `\B` depend on whether a letter comes next.
        return all(self._pattern.search(text + more, start) for more in ("", "x", " "))


def shown_text(end: bytes, *, is_cut: bool) -> str:
    """Returns what a terminal would show of the end of a line, or "" if nothing is visible."""
    _, carriage_return, text = decode(end).rstrip("\r").rpartition("\r")
    if not strip_control_sequences(text, colours=False).strip():
        return ""
    if is_cut and not carriage_return:
        return f"...{text}"
    return text
