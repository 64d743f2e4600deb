"""What the linter cannot say."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SUPPRESSES_ALL = re.compile(r"\bsuppress\(.*\b(Base)?Exception\b")
TEMPLATE_LINE_CHARS_MAX = 120


def modules(*folders: str) -> list[Path]:
    found = [file for name in folders for file in (ROOT / name).rglob("*.py")]
    assert len(found) > 100
    return found


def test_no_code_suppresses_all_exceptions() -> None:
    """It hides every mistake, like `except Exception: pass`, which the linter finds."""
    found = [
        f"{file.relative_to(ROOT)}:{number}"
        for file in modules("otp", "ballot", "tests")
        if "suppress" in (source := file.read_text(encoding="utf-8"))
        for number, line in enumerate(source.splitlines(), 1)
        if "suppress" in line and SUPPRESSES_ALL.search(line)
    ]
    assert found == []


def test_templates_have_short_lines() -> None:
    templates = [file for name in ("otp", "ballot") for file in (ROOT / name).rglob("*.html")]
    assert len(templates) > 30
    found = [
        f"{file.relative_to(ROOT)}:{number}"
        for file in templates
        for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1)
        if len(line) > TEMPLATE_LINE_CHARS_MAX
    ]
    assert found == []
