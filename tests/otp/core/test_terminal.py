from __future__ import annotations

import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core.system.terminal import columns_of, shorten, width_of, wrap, wrap_text
from tests.support.terminal import terminal

WORDS = st.lists(st.text("ab/-é語", min_size=1, max_size=30), min_size=1, max_size=12)


@pytest.mark.parametrize(
    ("text", "width"),
    [("", 0), ("abc", 3), ("日本", 4), ("e\u0301", 1), ("\033[31mred\033[0m", 3)],
)
def test_the_width_is_what_a_terminal_shows(text: str, width: int) -> None:
    assert width_of(text) == width


def test_a_stream_without_a_terminal_has_no_width() -> None:
    assert columns_of(io.StringIO()) == 0


def test_an_unknown_width_wraps_nothing() -> None:
    assert wrap("word " * 50, 0) == ["word " * 50]


@given(WORDS, st.integers(10, 80))
def test_wrapping_keeps_all_words_and_only_a_single_one_is_too_wide(
    words: list[str], columns: int
) -> None:
    lines = wrap(" ".join(["error:", *words]), columns)

    assert " ".join(lines).split() == ["error:", *words]
    assert all(width_of(line) <= columns or len(line.split()) == 1 for line in lines)
    assert all(line.startswith("  ") for line in lines[1:])


@pytest.mark.parametrize(
    ("before", "whole", "after"),
    [
        ("test it with ", "`otp deploy --migrate`,", " and then try again"),
        ("it is closed; next: ", "ballot results lake/board", ""),
        ("next: ", "ballot create FILE", " (see `ballot create --help`)"),
        ("next: ", "ballot recover --all;", " the disk is full, so free some space"),
        ("to repeat it: ", "ballot count 'a; b.csv' --read 'count=Shares per flat'", ""),
        ("next: ", "export CONFIG=/a/b; ballot create FILE", " (`ballot create --help` helps)"),
        ("    ", "ballot count votes.csv --method irv", ""),
        ("this needs an extra: ", "/opt/bin/python -m pip install 'uvicorn>=0.30'", ""),
        ("this needs an extra: ", "uv pip install --python /opt/bin/python h11", ""),
        ("there is no file ", "'/srv/my shop/old tree.yaml'", " on this machine"),
        ("open ", "https://vote.example.org/office#a-b-c", " in a browser"),
    ],
)
def test_what_a_person_copies_is_never_split(before: str, whole: str, after: str) -> None:
    for columns in range(15, 70):
        lines = wrap(before + whole + after, columns)

        assert any(whole in line for line in lines)
        assert all(len(line) <= max(columns, 26) for line in lines if whole not in line)


@pytest.mark.parametrize(
    "text",
    [
        "ballot count: this argument is not known at all",
        "votes.csv: ballot 12 gives one rank to two candidates",
        "how should a ballot count that has too many choices?",
    ],
)
def test_a_sentence_about_ballots_is_no_command(text: str) -> None:
    assert max(map(len, wrap(text, 20))) <= 20


def test_lines_keep_their_indentation() -> None:
    text = "Which of the two is it?\n  1  the first of the two\n\n  or else none of them\n"
    with terminal(20) as (descriptor, _), open(descriptor, "w", closefd=False) as stream:
        lines = wrap_text(text, stream).split("\n")

    assert lines == [
        "Which of the two is",
        "  it?",
        "  1  the first of",
        "     the two",
        "",
        "  or else none of",
        "    them",
        "",
    ]


@given(st.text("ab 語", max_size=40), st.integers(3, 40))
def test_a_shortened_text_fits_and_shows_the_cut(text: str, columns: int) -> None:
    short = shorten(text, columns)

    assert width_of(short) <= columns
    assert short == text or (short.endswith("...") and text.startswith(short[:-3]))


def test_a_shortened_text_still_ends_its_colour() -> None:
    assert shorten("\033[2mmuch too long\033[0m", 7) == "\033[2mmuch...\033[0m"
