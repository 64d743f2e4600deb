"""The check of lengths finds what it counts, and fails only above a limit."""

from __future__ import annotations

from tests.docs.pages import ROOT, TEXTS
from tests.release_check.lengths import Length, measure, report


def test_each_subject_is_found():
    lengths = measure(TEXTS, (ROOT / "Makefile").read_text("utf-8"))
    assert min(length.found for length in lengths) > 0


def test_only_a_length_above_its_limit_fails(capsys):
    assert report([Length("guides", 45, 45)]) == 0
    assert report([Length("words", 1, 2), Length("guides", 46, 45)]) == 1
    assert "Too many guides." in capsys.readouterr().out
