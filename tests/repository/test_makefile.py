"""Each target is in `make help` or in the manual."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MAKEFILE = (ROOT / "Makefile").read_text("utf-8")
TARGETS = set(re.findall(r"^([a-z][a-z-]*):(?!=)", MAKEFILE, re.M))
IN_HELP = re.findall(r"^\t@echo '  make ([a-z-]+)", MAKEFILE, re.M)
INTERNAL = {"lint-to-log"}


def test_the_help_shows_targets_that_exist() -> None:
    assert IN_HELP
    assert set(IN_HELP) <= TARGETS


def test_the_manual_has_all_other_targets() -> None:
    page = (ROOT / "docs/contributing/running-tests.md").read_text("utf-8")
    in_manual = set(re.findall(r"\bmake ([a-z-]+)", page))
    assert TARGETS - set(IN_HELP) - in_manual == INTERNAL
