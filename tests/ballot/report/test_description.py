"""A description has paragraphs and web links. Everything else stays text."""

import re
from html import unescape

import pytest

from ballot.report.description import description_html


@pytest.mark.parametrize(
    ("text", "links"),
    [
        ("See https://example.org/a?b=1&c=2.", ["https://example.org/a?b=1&c=2"]),
        ("(http://example.org/Boat_(2027)), too", ["http://example.org/Boat_(2027)"]),
        ("見https://example.org/会計。次", ["https://example.org/会計"]),
        ('https://example.org/"onclick="x', ["https://example.org/"]),
        ("<b>Old</b> &amp; **new** javascript:alert(1) ftp://example.org", []),
        ("https://club.example@example.org https://. http://[", []),
    ],
)
def test_only_web_addresses_become_links_and_no_text_is_lost(text, links):
    html = description_html(text)
    assert [unescape(link) for link in re.findall(r'href="(.*?)"', html)] == links
    assert unescape(re.sub(r"<.*?>", "", html)) == text


def test_paragraphs_lines_and_indentation_are_kept():
    html = description_html("Old:\r\n\t(a) fees\v  (b) boats\n \n\nNew mem\xadbers")
    paragraphs = re.findall(r"<p .*?>(.*?)</p>", html)
    assert paragraphs == ["Old:<br>\t(a) fees<br>  (b) boats", "New members"]


def test_an_invisible_character_cannot_disguise_an_address():
    html = description_html("https://example.org/\u202efdp.exe")
    assert "[U+202E]" in html and "href" not in html
