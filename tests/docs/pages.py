"""The pages of the docs and their blocks of code, for tests that read or run them."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
PAGES = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    *sorted(ROOT.glob("examples/*/README.md")),
    *sorted(file for file in DOCS.rglob("*.md") if "_build" not in file.parts),
]
PAGE_SECONDS_MAX = 120


class Block(NamedTuple):
    """One fenced block of a page; `reason` says why it is not run."""

    page: str
    line: int
    language: str
    code: str
    reason: str | None = None

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


BLOCK = re.compile(
    r"^(?:<!-- not run: (?P<reason>.+?) -->\s*\n)?```(?P<language>\w+)\n(?P<code>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)


def blocks(text: str, page: str = "page.md") -> list[Block]:
    """The fenced blocks of a page; `line` is the first line of the code."""
    return [
        Block(
            page,
            text.count("\n", 0, found.start("code")) + 1,
            found["language"],
            found["code"],
            found["reason"],
        )
        for found in BLOCK.finditer(text)
    ]


TEXTS = {str(page.relative_to(ROOT)): page.read_text(encoding="utf-8") for page in PAGES}
BLOCKS = [block for page, text in TEXTS.items() for block in blocks(text, page)]


def in_language(*languages: str) -> list[Block]:
    return [block for block in BLOCKS if block.language in languages]


def run(arguments: list[str], folder: Path, stdin: str = "") -> str:
    done = subprocess.run(
        [sys.executable, "-W", "error", *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        input=stdin,
        capture_output=True,
        text=True,
        timeout=PAGE_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    return done.stdout


ELECTION_FILES = [block for block in in_language("yaml") if block.code.startswith("key: ")]
SITE_OPTIONS = [block for block in in_language("yaml") if block.code.startswith("web:")]
ALERTS = [block for block in in_language("yaml") if block.code.startswith("groups:")]
NODE_FILES = [block for block in in_language("yaml") if block.code.startswith("name: ")]
"""`test_references.py` loads them."""
OTHERS = (*NODE_FILES, *ELECTION_FILES, *SITE_OPTIONS, *ALERTS)
TREES = [block for block in in_language("yaml") if block not in OTHERS]
