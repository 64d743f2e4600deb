"""Renders the description of a vote or a question: paragraphs and web links, all else as text.

Templates use it as the filter `description`.
"""

from __future__ import annotations

import re
from html import escape
from itertools import groupby
from urllib.parse import urlsplit

from ballot.report.names import visible

# Chinese and Japanese have no space after an address, so their punctuation ends it too.
_ADDRESS = re.compile(
    r"(?<![a-z0-9])https?://[^\s<>\"\\“”„«»\u200e\u200f\u3001-\u3003\u3008-\u3011\uff01-\uff1f]+",
    re.IGNORECASE,
)
_PUNCTUATION = ".,:;!?'*…\u2018\u2019\u060c\u061b\u061f\u06d4\u0964"
_OPENING_BRACKETS = {")": "(", "]": "[", "}": "{"}
_SOFT_HYPHEN = "\xad"


def description_html(text: str) -> str:
    """Returns the HTML for a text that officers wrote. Blank lines separate its paragraphs."""
    lines = [line.rstrip() for line in text.replace(_SOFT_HYPHEN, "").splitlines()]
    paragraphs = [
        f'<p dir="auto">{"<br>".join(map(_line_html, group))}</p>'
        for has_text, group in groupby(lines, key=bool)
        if has_text
    ]
    if not paragraphs:
        return ""
    return f'<div class="description" lang="">{"".join(paragraphs)}</div>'


def _line_html(line: str) -> str:
    parts = []
    end = 0
    for match in _ADDRESS.finditer(line):
        address = _without_punctuation(match[0])
        if not _can_link(address):
            continue
        parts.append(_text_html(line[end : match.start()]))
        # In a new tab, so that a member does not lose a half-filled ballot.
        parts.append(
            f'<a href="{escape(address)}" target="_blank" rel="noopener noreferrer nofollow" '
            f'dir="ltr">{escape(address)}</a>'
        )
        end = match.start() + len(address)
    parts.append(_text_html(line[end:]))
    return "".join(parts)


def _text_html(text: str) -> str:
    return "\t".join(escape(visible(part)) for part in text.split("\t"))


def _without_punctuation(address: str) -> str:
    """Removes the trailing punctuation and brackets that belong to the surrounding sentence."""
    unmatched = {
        closing: address.count(closing) - address.count(opening)
        for closing, opening in _OPENING_BRACKETS.items()
    }
    end = len(address)
    for character in reversed(address):
        if unmatched.get(character, 0) > 0:
            unmatched[character] -= 1
        elif character not in _PUNCTUATION:
            break
        end -= 1
    return address[:end]


def _can_link(address: str) -> bool:
    """Returns whether an address has a host that no user name or invisible character disguises."""
    try:
        parts = urlsplit(address)
    except ValueError:
        return False
    return bool(parts.hostname) and parts.username is None and address.isprintable()
