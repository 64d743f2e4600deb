"""What the linter cannot say."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SUPPRESSES_ALL = re.compile(r"\bsuppress\(.*\b(Base)?Exception\b")
CLASS = re.compile(r"^class (\w+)", re.M)
MODULES_MAX = 24
"""More modules than this are hard to survey: move some of them into a folder by subject."""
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
        for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1)
        if SUPPRESSES_ALL.search(line)
    ]
    assert found == []


def test_no_folder_has_too_many_modules() -> None:
    files = modules("otp", "ballot", "tests", "benchmarks", "examples", "deploy", "docs")
    counts = Counter(str(file.parent.relative_to(ROOT)) for file in files)
    assert {folder: count for folder, count in counts.items() if count > MODULES_MAX} == {}


def test_no_two_classes_of_ballot_have_the_same_name() -> None:
    places = defaultdict(list)
    for file in modules("ballot"):
        for name in CLASS.findall(file.read_text(encoding="utf-8")):
            places[name].append(str(file.relative_to(ROOT)))
    assert len(places) > 100
    assert {name: files for name, files in places.items() if len(files) > 1} == {}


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
