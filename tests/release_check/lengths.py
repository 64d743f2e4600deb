"""Checks that the manual stays short.

Only a release asks this. A contributor who documents a change should not have to cut another page.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from typing import NamedTuple

from tests.docs.pages import ROOT, TEXTS

MANUAL_WORDS_MAX = 142_000
GUIDES_MAX = 45
HELP_TARGETS_MAX = 15
PAGE_WORDS_MAX = {
    "README.md": 1000,
    "docs/otp/run-your-programs.md": 2000,
    "docs/elections/one-server.md": 800,
}
MANUAL_PAGE = re.compile(r"docs/(otp/|elections/)?[\w-]+\.md")


class Length(NamedTuple):
    subject: str
    found: int
    limit: int


def measure(texts: Mapping[str, str], makefile: str) -> list[Length]:
    words = {page: len(text.split()) for page, text in texts.items()}
    manual_words = sum(count for page, count in words.items() if MANUAL_PAGE.fullmatch(page))
    before_appendix, _ = texts["docs/index.md"].split('"Appendix:', 1)
    guides = re.findall(r"^(?:otp|elections)(?:/\S+)?$", before_appendix, re.M)

    return [
        Length("words in the manual", manual_words, MANUAL_WORDS_MAX),
        Length("guides", len(guides), GUIDES_MAX),
        Length("targets in `make help`", makefile.count("\t@echo '  make "), HELP_TARGETS_MAX),
        *(Length(f"words in {page}", words[page], most) for page, most in PAGE_WORDS_MAX.items()),
    ]


def report(lengths: list[Length]) -> int:
    """Prints the lengths, and returns the exit code."""
    for length in lengths:
        print(f"{length.found:>7,} of {length.limit:>7,} {length.subject}")

    exceeded = [length.subject for length in lengths if length.found > length.limit]
    if exceeded:
        print(f"Too many {' and '.join(exceeded)}. Link instead of repeating, or merge pages.")
    return 1 if exceeded else 0


if __name__ == "__main__":
    sys.exit(report(measure(TEXTS, (ROOT / "Makefile").read_text("utf-8"))))
