"""Only a seed changes the examples that Hypothesis draws."""

from __future__ import annotations

from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PLUGINS = ("--disable-plugin-autoload", "-p", "hypothesispytest", "-p", "tests.plugins.properties")
PROPERTY = """
import unrelated
from hypothesis import given, strategies

@given(strategies.text())
def test_it(text):
    print("drawn", ascii(text))
"""


@pytest.mark.long
def test_only_a_seed_changes_the_examples(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))

    def examples(word: str, *options: str) -> list[str]:
        pytester.makepyfile(test_it=PROPERTY, unrelated=f"WORD = {word!r}")
        result = pytester.runpytest_subprocess(
            *PLUGINS, "-s", "--hypothesis-profile=thorough", *options
        )
        return [line for line in result.outlines if "drawn" in line]

    fixed = examples("apple")
    assert len(fixed) == 200
    assert examples("banana") == fixed
    assert examples("banana", "--hypothesis-seed=1") != fixed
