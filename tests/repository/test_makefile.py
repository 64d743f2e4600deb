"""`make help` stays short, and the manual has the targets that it leaves out."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MAKEFILE = (ROOT / "Makefile").read_text("utf-8")
TARGETS = set(re.findall(r"^([a-z][a-z-]*):(?!=)", MAKEFILE, re.M))
IN_HELP = re.findall(r"^\t@echo '  make ([a-z-]+)", MAKEFILE, re.M)
IN_HELP_MAX = 15
INTERNAL = {"lint-to-log"}


def test_the_help_shows_few_targets() -> None:
    assert 0 < len(IN_HELP) <= IN_HELP_MAX
    assert set(IN_HELP) <= TARGETS


def test_the_manual_has_all_other_targets() -> None:
    page = (ROOT / "docs/running-tests.md").read_text("utf-8")
    in_manual = set(re.findall(r"\bmake ([a-z-]+)", page))
    assert TARGETS - set(IN_HELP) - in_manual == INTERNAL
