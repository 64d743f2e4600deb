"""The first pages of the manuals agree with the sidebar, which only Sphinx shows."""

from __future__ import annotations

import re

import pytest

from tests.docs.pages import TEXTS


@pytest.mark.parametrize("manual", ["otp", "elections"])
def test_the_contents_and_the_sidebar_name_the_same_pages(manual: str) -> None:
    sidebar = set(re.findall(rf"^{manual}/\S+$", TEXTS["docs/index.md"], re.M))
    contents = set(re.findall(rf"\]\(({manual}/[\w/-]+)\.md\)", TEXTS[f"docs/{manual}.md"]))

    assert sidebar
    assert contents == sidebar
