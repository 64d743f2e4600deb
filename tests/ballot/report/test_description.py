"""A description has paragraphs and web links. Everything else stays text."""

import re
from html import unescape

import pytest

from ballot.report.description import codes_shown, description_html


@pytest.mark.parametrize(
    ("text", "links"),
    [
        ("See https://example.org/a?b=1&c=2.", ["https://example.org/a?b=1&c=2"]),
        ("(http://example.org/Boat_(2027)), too", ["http://example.org/Boat_(2027)"]),
        ("見https://example.org/会計。次", ["https://example.org/会計"]),
        ('https://example.org/"onclick="x', ["https://example.org/"]),
        ("[https://a.example/x](https://a.example/x)", ["https://a.example/x"] * 2),
        (
            "[A](https://a.example/(1)),[B](https://b.example)s",
            ["https://a.example/(1)", "https://b.example"],
        ),
        (
            "https://a.example/x🎉 https://[::1]/a?b[]=1",
            ["https://a.example/x", "https://[::1]/a?b[]=1"],
        ),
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


WALES = "\U0001f3f4\U000e0067\U000e0062\U000e0077\U000e006c\U000e0073\U000e007f"


@pytest.mark.parametrize(
    ("pasted", "shown"),
    [
        ("\uf0b7\tfees \uf0a7 boats", "•\tfees • boats"),
        (" \uf0d8\tfees \uf0e0 boats", " ➢\tfees → boats"),
        ("\uf09f fees", "• fees"),
        ("\ufeffthe\u2060 accounts\u200b \u200e2026", "the accounts 2026"),
        (f"{WALES} \U0001fa77\ufffc 👩\u200d🔬 ❤\ufe0f", None),
        ("שם \U0001fa77 שם\u200f", "\u2068שם \U0001fa77 שם\u200f\u2069"),
        ("5 \uf06dm \u202e \x07 \U000e0067", "5 [U+F06D]m [U+202E] [U+0007] [U+E0067]"),
    ],
)
def test_pasted_text_looks_as_at_its_source(pasted, shown):
    assert re.sub(r"<.*?>", "", description_html(pasted)) == (shown or pasted)


def test_a_zero_width_space_does_not_break_a_link():
    assert 'href="https://example.org/a"' in description_html("https://example.org/\u200ba")


def test_only_codes_that_nobody_typed_are_reported():
    assert codes_shown("[U+0041] \u202e \uf0b7 \u202e") == ["[U+202E]"]
