"""Each package brings its templates, and the guard allows exactly their styles and scripts."""

from __future__ import annotations

from importlib.resources import files
from pathlib import Path

import pytest

from ballot.report.html import environment
from ballot.web.app import TEMPLATES

ROOT = Path(str(files("ballot")))


@pytest.mark.parametrize("suffix", [".css", ".js"])
def test_the_site_allows_each_style_sheet_and_script(suffix):
    allowed = [text for each in TEMPLATES for text in each.inline(suffix).values()]
    found = {file: file.read_text("utf-8") for file in ROOT.rglob(f"templates/*{suffix}")}
    assert found
    assert [file for file, text in found.items() if not any(text in each for each in allowed)] == []


def test_a_report_has_no_template_and_no_script_of_the_site():
    own = sorted(file.name for file in (ROOT / "report/templates").iterdir())
    assert environment().list_templates() == own
    assert "live_script" not in environment().globals


def test_packages_share_a_compiled_template():
    first, second = (environment(each).get_template("base.html") for each in TEMPLATES[:2])
    assert first.root_render_func.__code__ is second.root_render_func.__code__
