"""Stores a surface as sorted text: each line has a name, two spaces, and its facts as JSON."""

import json
from pathlib import Path
from typing import Any

Name = tuple[str, ...]
Facts = dict[str, Any]
Surface = dict[Name, Facts]

FOLDER = Path(__file__).with_name("recorded")
SEPARATOR = " > "


def read(subject: str) -> Surface:
    surface = {}
    for line in (FOLDER / f"{subject}.txt").read_text(encoding="utf-8").splitlines():
        name, _, facts = line.partition("  ")
        surface[tuple(name.split(SEPARATOR))] = json.loads(facts or "{}")
    return surface


def write(subject: str, surface: Surface) -> None:
    lines = []
    for name, facts in sorted(surface.items()):
        shown = f"  {json.dumps(facts, sort_keys=True, ensure_ascii=False)}" if facts else ""
        lines.append(f"{SEPARATOR.join(name)}{shown}\n")
    (FOLDER / f"{subject}.txt").write_text("".join(lines), encoding="utf-8")
