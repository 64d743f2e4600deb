"""The manuals stay short, and their first pages agree with the sidebar, which only Sphinx shows."""

from __future__ import annotations

import re

import pytest

from tests.docs.pages import TEXTS

GUIDES_MAX = 45
WORDS_MAX = 138_000
MANUAL = {
    page: text
    for page, text in TEXTS.items()
    if re.fullmatch(r"docs/(otp/|elections/)?[\w-]+\.md", page)
}


@pytest.mark.parametrize("manual", ["otp", "elections"])
def test_the_contents_and_the_sidebar_name_the_same_pages(manual: str) -> None:
    sidebar = set(re.findall(rf"^{manual}/\S+$", TEXTS["docs/index.md"], re.M))
    contents = set(re.findall(rf"\]\(({manual}/[\w/-]+)\.md\)", TEXTS[f"docs/{manual}.md"]))

    assert sidebar
    assert contents == sidebar


def test_the_manuals_have_few_guides() -> None:
    before_appendix, _ = TEXTS["docs/index.md"].split('"Appendix:', 1)
    guides = re.findall(r"^(?:otp|elections)(?:/\S+)?$", before_appendix, re.M)

    assert 0 < len(guides) <= GUIDES_MAX, "merge the new page into the guide of its subject"


def test_the_manual_has_few_words() -> None:
    words = sum(len(text.split()) for text in MANUAL.values())

    assert 0 < words <= WORDS_MAX, "link instead of repeating, and give a rule instead of its cases"
