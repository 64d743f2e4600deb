"""The source states the present, so it names a version of Ballot only where data requires it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
VERSION = re.compile(
    r"""
    (?<![\d.]) 0\.[1-9]\d*\.\d+ (?!\.?\d)  # three parts, but not those of an IP address
    | \b(versions?|otp|ballot|of) \s 0\.[1-9]\d*\b (?!\s(s|ms|[KMG]B)\b)  # two, without a unit
    """,
    re.VERBOSE | re.IGNORECASE,
)
NO_HISTORY = re.compile(r"^__version__ = .*|libyaml [\d.]+")

READERS = {
    "ballot/cli/members.py": "links files, which do not record their column",
    "ballot/cluster/node.py": "copies in /dev/shm",
    "otp/copies/scrubber.py": "folders with the marker `scrubbed`",
    "otp/durable/single_keeper.py": "data folders without an id",
    "otp/values/decode.py": "pydantic dataclasses that were saved with invalid values",
    "otp/values/rules.py": "the same dataclasses",
}
"""The files that may name a version, each with the data that it reads."""


def names_a_version(line: str) -> bool:
    return VERSION.search(NO_HISTORY.sub("", line)) is not None


def lines_with_versions(file: Path) -> list[int]:
    lines = file.read_text(encoding="utf-8").splitlines()
    return [n for n, line in enumerate(lines, 1) if "0." in line and names_a_version(line)]


def test_only_readers_of_stored_data_and_previous_release_name_a_version() -> None:
    sources = [
        file.relative_to(ROOT)
        for package in ("otp", "ballot")
        for file in (ROOT / package).rglob("*")
        if file.suffix in (".py", ".pyi", ".js", ".html", ".css")
    ]
    assert len(sources) > 100

    found = [
        f"{file}:{number}"
        for file in sources
        if file.name != "previous_release.py" and str(file) not in READERS
        for number in lines_with_versions(ROOT / file)
    ]

    assert found == [], "state the present, or move the code to a `previous_release.py`"


def test_each_listed_reader_names_a_version() -> None:
    assert [name for name in READERS if not lines_with_versions(ROOT / name)] == []


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("# Delete in 0.12.0.", True),
        ("# as in 0.5.0's imports", True),
        ("# Version 0.3 wrote these", True),
        ('HOSTS = "127.0.0.1", "10.1.2.3", "0.0.0.0"', False),
        ("# a sender of 0.2 repeats it", True),
        ("# a call of 0.1 s", False),
        ("SECONDS = 0.5", False),
    ],
)
def test_a_version_is_told_from_other_numbers(line: str, expected: bool) -> None:
    assert names_a_version(line) == expected
