"""Reads the list of tests that may fail."""

import re
from pathlib import Path

LIST = Path(__file__).with_suffix(".txt")
REASONS = ("private name", "wording", "docs page", "grown list", "corrected result")
LINE = re.compile(rf"(tests/\S+?\.py(?:::.+?)?) +\| (?:{'|'.join(REASONS)}): \S.*")


def entries(file: Path = LIST) -> list[str]:
    """Returns the listed files, tests and cases."""
    found = []
    for number, line in enumerate(map(str.strip, file.read_text().splitlines()), 1):
        if not line or line.startswith("#"):
            continue
        if not (match := LINE.fullmatch(line)):
            raise SystemExit(
                f"{file}:{number}: write `tests/FILE.py::TEST | REASON: what has changed`, "
                f"with one of these reasons: {', '.join(REASONS)}"
            )
        found.append(match[1])
    return found


def covers(entry: str, test: str) -> bool:
    return test == entry or test.startswith((f"{entry}::", f"{entry}["))


def clear(file: Path = LIST) -> None:
    """Keeps only the explanation at the top."""
    file.write_text(re.match(r"(#.*\n)*", file.read_text())[0])
