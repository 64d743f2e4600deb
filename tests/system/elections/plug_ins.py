"""Packages with a projection, which a cluster finds when it starts."""

from __future__ import annotations

from pathlib import Path

ABOUT = "Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n"


def install(folder: Path, name: str, source: str) -> str:
    """Installs a package as pip does, and returns the folder for PYTHONPATH.

    Its projection is the class with this name, capitalized.
    """
    about = folder / f"{name}-1.0.dist-info"
    about.mkdir(parents=True)
    (folder / f"{name}.py").write_text(source)
    (about / "METADATA").write_text(ABOUT.format(name=name))
    entry_point = f"[ballot.projections]\n{name} = {name}:{name.capitalize()}\n"
    (about / "entry_points.txt").write_text(entry_point)
    return str(folder)
