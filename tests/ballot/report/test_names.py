"""Text that people wrote, beside other text: invisible characters and languages from the right."""

from __future__ import annotations

from unicodedata import bidirectional

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ballot.report.html import environment
from ballot.report.names import END_ISOLATE, ISOLATE, printable, visible

SARAH = "\u05e9\u05e8\u05d4"
"""A Hebrew name."""


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("Zoë Müller 李", "Zoë Müller 李"),
        ("exe.\u202egnp", "exe.[U+202E]gnp"),
        ("Ann\u200f", "Ann[U+200F]"),
        (SARAH, f"{ISOLATE}{SARAH}{END_ISOLATE}"),
        (f"{SARAH}\u200f!", f"{ISOLATE}{SARAH}\u200f!{END_ISOLATE}"),
        (f"{ISOLATE}{SARAH}{END_ISOLATE} won", f"{ISOLATE}{SARAH}{END_ISOLATE} won"),
        (f"no end {ISOLATE}x", "no end [U+2068]x"),
        (f"A{ISOLATE}n{END_ISOLATE}n", "A[U+2068]n[U+2069]n"),
        (f"{END_ISOLATE}no start", "[U+2069]no start"),
    ],
)
def test_only_invisible_characters_are_marked(text: str, shown: str) -> None:
    assert visible(text) == shown
    assert printable(shown) == shown.replace(ISOLATE, "").replace(END_ISOLATE, "")


@pytest.mark.long
def test_each_letter_from_the_right_is_isolated() -> None:
    letters = map(chr, range(0x110000))
    from_right = [c for c in letters if bidirectional(c) in ("R", "AL") and c.isprintable()]
    assert len(from_right) > 1_000
    assert [c for c in from_right if visible(c) != f"{ISOLATE}{c}{END_ISOLATE}"] == []


PARTS = st.sampled_from([SARAH, "Ann", " ", "12", ISOLATE, END_ISOLATE, "\u202e", "\u200f", "\n"])


@given(st.lists(PARTS, max_size=9).map("".join) | st.text(max_size=9))
def test_visible_text_stays_as_it_is(text: str) -> None:
    shown = visible(text)
    assert visible(shown) == shown
    assert shown.count(ISOLATE) == shown.count(END_ISOLATE)
    assert "\u202e" not in shown and "\n" not in shown


def test_templates_show_each_value_but_keep_fields_exact() -> None:
    pytest.importorskip("jinja2")
    evil = f'"\u202e\n{SARAH}'
    template = environment().from_string(
        '<p title="{{ x }}">{{ x }}</p>{{ [y, "Ben"]|join(", ") }}'
        '<input name="a{{ 1 }}" value="{{ x if 1 else y }}"><textarea rows="2">{{ x }}</textarea>'
    )
    seen = f"&#34;[U+202E]\n{ISOLATE}{SARAH}{END_ISOLATE}"
    exact = f"&#34;\u202e\n{SARAH}"
    assert template.render(x=evil, y=SARAH) == (
        f'<p title="{seen}">{seen}</p>{ISOLATE}{SARAH}{END_ISOLATE}, Ben'
        f'<input name="a1" value="{exact}"><textarea rows="2">{exact}</textarea>'
    )
