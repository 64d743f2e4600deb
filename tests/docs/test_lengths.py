"""The manual stays short enough for a person to finish."""

from __future__ import annotations

import re

import pytest

from tests.docs.pages import ROOT, TEXTS

GUIDES_MAX = 45
HELP_TARGETS_MAX = 15
WORDS_MAX = {
    "the manual": (r"docs/([^/]+|(otp|elections)/.+)", 100_000),
    "all docs": (r"docs/.+|examples/.+", 120_000),
    "the README": (r"README\.md", 1_000),
    "run-your-programs": (r"docs/otp/run-your-programs\.md", 2_000),
    "one-server": (r"docs/elections/one-server\.md", 800),
}
"""A pattern for the paths of some pages, and their limit. Words are counted as by `wc -w`."""


@pytest.mark.parametrize(("pattern", "limit"), WORDS_MAX.values(), ids=WORDS_MAX)
def test_pages_keep_their_limit_of_words(pattern, limit):
    words = sum(len(text.split()) for page, text in TEXTS.items() if re.fullmatch(pattern, page))
    assert 0 < words <= limit, "link instead of repeating, or merge pages"


def test_there_are_few_guides():
    before_appendix, _ = TEXTS["docs/index.md"].split('"Appendix:', 1)
    guides = re.findall(r"^(?:otp|elections)(?:/\S+)?$", before_appendix, re.M)
    assert 0 < len(guides) <= GUIDES_MAX


def test_make_help_shows_few_targets():
    makefile = (ROOT / "Makefile").read_text("utf-8")
    assert 0 < makefile.count("\t@echo '  make ") <= HELP_TARGETS_MAX
