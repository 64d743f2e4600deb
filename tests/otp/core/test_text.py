from __future__ import annotations

import json
import shlex
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core import text as sizes
from otp.core.text import SHOWN_CHARS_MAX, aligned, did_you_mean, format_value, parse_duration


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("5s", 5.0),
        ("200ms", 0.2),
        ("1m", 60.0),
        ("1.5h", 5400.0),
        ("7", 7.0),
        ("0s", 0.0),
        ("2d", 172800.0),
    ],
)
def test_durations_have_units(text: str, expected: float) -> None:
    assert parse_duration(text) == pytest.approx(expected)


@pytest.mark.parametrize(
    "text", ["", "5 s", "s", "-1s", "5x", "1e3", "5S", "\u0665s", "9" * 20 + "s"]
)
def test_an_invalid_duration_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a duration"):
        parse_duration(text)


@pytest.mark.parametrize(
    ("text", "size"),
    [("0", 0), ("1024", 1024), ("64K", 65536), ("512M", 2**29), ("1.5G", 3 * 2**29), ("1T", 2**40)],
)
def test_a_size_in_bytes(text: str, size: int) -> None:
    assert sizes.parse_size(text) == size
    assert sizes.convert_size(text) == size


@pytest.mark.parametrize("text", ["", "M", "5MB", "5 M", "-5", "1e3", "5m", "infinity", "9" * 19])
def test_an_invalid_size_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a size"):
        sizes.parse_size(text)
    assert sizes.convert_size(text) == text


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0"), (1023, "1023"), (2**29, "512M"), (642_777_088, "613M"), (3 * 2**29, "1.5G")],
)
def test_a_size_as_text(size: int, text: str) -> None:
    assert sizes.format_size(size) == text


@pytest.mark.parametrize(
    ("count", "text"),
    [(0, "0B"), (999, "999B"), (1024, "1K"), (150_000, "146K"), (12_900_000, "12.3M"),
     (104_815_700, "100M"), (250 << 20, "250M"), (1 << 30, "1.0G"), (5 << 40, "5.0T")],
)  # fmt: skip
def test_a_size_in_five_characters(count: int, text: str) -> None:
    assert sizes.short_size(count) == text


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("on", "'on'"),
        (755, "755"),
        (True, "true"),
        (None, "nothing"),
        ([1], "a list"),
        ({}, "a mapping"),
        (object(), "a object"),
        pytest.param(10**9999, "a huge number", id="huge"),
        ("x" * 61, "'" + "x" * 60 + "'..."),
    ],
)
def test_a_value_is_shown_as_in_the_source(value: Any, expected: str) -> None:
    assert format_value(value) == expected


@pytest.mark.long
@given(st.one_of(st.text(), st.integers(), st.floats(), st.binary()))
def test_any_value_is_shown_in_one_short_line(value: Any) -> None:
    assert len(format_value(value).splitlines()) == 1
    assert len(format_value(value)) <= len(r"\U0001f600") * SHOWN_CHARS_MAX + len("''...")


def test_only_a_similar_word_is_suggested() -> None:
    assert did_you_mean("restrat", ["restart", "start_at"]) == "; did you mean 'restart'?"
    assert did_you_mean("colour", ["restart"]) == ""
    assert did_you_mean("restart" * 100_000, ["restart" * 100_000]) == ""


def test_a_table_is_aligned_by_columns_whatever_its_letters_and_colours() -> None:
    rows = [("PATH", "PID", "NOTE"), ("東京/a", "7", ""), ("\033[31mb\033[0m", "1234", "x")]

    assert aligned(rows, right=[1]) == [
        "PATH     PID  NOTE",
        "東京/a     7",
        "\033[31mb\033[0m       1234  x",
    ]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("Erreur\u00a0: 1\u202f000 設定\u3000 نمی\u200cشود", None),
        ("a\x1b\x9b\u202eb\udc80", "a???b?"),
        ("שלום\u200f!", "שלום!"),
    ],
)
def test_only_control_characters_are_replaced(text: str, shown: str | None) -> None:
    assert sizes.without_controls(text) == (shown or text)


@given(st.text())
def test_json_for_a_terminal_keeps_its_value(text: str) -> None:
    line = sizes.json_for_terminal(json.dumps(text + "\x9b\u202e", ensure_ascii=False))

    assert json.loads(line) == text + "\x9b\u202e"
    assert "\x9b" not in line
    assert "\u202e" not in line


@pytest.mark.parametrize("word", ["shop/o'brien", "a$b", "a;b&c", "a*", "~a", "(a)", "a\\b"])
def test_a_shell_reads_a_suggested_word_unchanged(word: str) -> None:
    assert sizes.shell_word(word).startswith("'")
    assert shlex.split(sizes.shell_word(word)) == [word]


def test_ordinary_paths_get_no_quotes() -> None:
    assert sizes.shell_word("shop/größe-1.b_c@node") == "shop/größe-1.b_c@node"
