"""Packages with a projection, which a cluster finds when it starts."""

from __future__ import annotations

from pathlib import Path

ABOUT = "Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n"
LEADER = """
from ballot.election.projections import Projection

class Leader(Projection):
    def __init__(self):
        self.votes = {}

    def ballot_casted(self, event):
        first = event.ballot.choice.marks[0][0]
        self.votes[first] = self.votes.get(first, 0) + 1

    def value(self):
        return max(sorted(self.votes), key=self.votes.get, default="")
"""
"""A plug-in that tells who has the most first preferences."""
VOTERS = """
from ballot.election.projections import Projection

class Voters(Projection):
    public = True

    def __init__(self):
        self.names = []

    def ballot_casted(self, event):
        if event.ballot.credential == "spoiler":
            raise ValueError("no spoiler")
        self.names.append(event.ballot.credential)

    def value(self):
        return self.names
"""
"""A plug-in that fails at one ballot."""
SOURCES = {"leader": LEADER, "voters": VOTERS}


def install(folder: Path) -> str:
    """Installs the packages as pip does, and returns the folder for PYTHONPATH.

    The projection of a package is the class with its name, capitalized.
    """
    for name, source in SOURCES.items():
        about = folder / f"{name}-1.0.dist-info"
        about.mkdir(parents=True)
        (folder / f"{name}.py").write_text(source)
        (about / "METADATA").write_text(ABOUT.format(name=name))
        entry_point = f"[ballot.projections]\n{name} = {name}:{name.capitalize()}\n"
        (about / "entry_points.txt").write_text(entry_point)
    return str(folder)
