"""Reads a tally sheet of the Debian project.

     Option 1----->: Ann
   /  Option 2---->: Ben
   |/  Option 3--->: None of the above
V: 213   0a1b2c...          a ballot: the rank of each option, - for none, then the voter's hash
"""

import re
from pathlib import Path

from ballot.files.formats.rankings import Ballots, RankedFile
from ballot.files.reading import count_lines
from ballot.files.sheets.ranks import ranks_of

BALLOT = 'a ballot such as "V: 21-3", with the rank of each option'

_OPTION = re.compile(r"[\s/|\\]*Option\s+(\d+)\s*-*>?\s*:\s*(.*?)\s*")
_VOTE = re.compile(r"\s*V:\s*(\S*)(?:\s.*)?")


def load_debian(file: Path, notes: list[str]) -> RankedFile:
    """Reads a tally sheet. Raises FileError."""
    lines = count_lines(file, BALLOT, notes)
    names = {found[1]: found[2] for line in lines if (found := _OPTION.fullmatch(line))}
    return RankedFile(names, lines, lambda line: _ballot(line, [*names]), BALLOT)


def _ballot(line: str, options: list[str]) -> Ballots:
    """Returns the ballot of a line, or none if the line is an explanation. Raises ValueError."""
    found = _VOTE.fullmatch(line)
    if found is None:
        return Ballots(0, ())
    ranks = found[1]
    if len(ranks) != len(options) or not re.fullmatch("[1-9-]+", ranks):
        raise ValueError(f"{ranks[:40]!r} does not rank {len(options)} options")
    return Ballots(1, ranks_of(zip(options, map(int, ranks.replace("-", "0")), strict=True)))
