"""All versions in the changelog use the same headings, in the same order."""

from __future__ import annotations

import re
from pathlib import Path

CHANGELOG = (Path(__file__).resolve().parents[2] / "CHANGELOG.md").read_text("utf-8")
HEADINGS = [
    "Upgrade steps",
    "Check whether you are affected",
    "Security",
    "Added",
    "Changed",
    "Fixed",
]


def test_each_version_has_only_the_usual_headings():
    _, *versions = CHANGELOG.split("\n## ")
    assert versions

    for version in versions:
        found = re.findall(r"^(?:#+ |\*\*)(.+)$", version, re.M)
        assert found == [heading for heading in HEADINGS if heading in found]


def test_upgrade_steps_are_numbered_through_and_the_harmful_ones_come_first():
    for version in CHANGELOG.split("\n## ")[1:]:
        section = version.partition("### Upgrade steps")[2].partition("\n### ")[0]
        steps = re.findall(r"^(\d+)\. (\*\*)?", section, re.M)
        is_harmful = [bool(bold) for _, bold in steps]

        assert [int(number) for number, _ in steps] == list(range(1, len(steps) + 1))
        assert is_harmful == sorted(is_harmful, reverse=True)
