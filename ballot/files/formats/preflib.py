"""Reads rankings of PrefLib: .soc, .soi, .toc and .toi files.

# TITLE: Chess club
# ALTERNATIVE NAME 1: Ann
# ALTERNATIVE NAME 2: Ben
# ALTERNATIVE NAME 3: Carla
7: 1,3                  seven ballots rank candidate 1, then 3
2: 3,{1,2}              braces join equal candidates

Until 2022, the header was: a line with the number of candidates, one such as "1,Ann" for each of
them, and one with three totals. A ballot was "7,1,3".
"""

import re
from collections import Counter
from pathlib import Path

from ballot.election.validation import CANDIDATES_MAX
from ballot.files.formats.rankings import Ballots, RankedFile, ballots_number
from ballot.files.reading import FileError, count_lines

BALLOT = 'a ballot such as "7: 1,{2,3}": the number of ballots, then the candidates\' numbers'
NAMES = 'a line such as "# ALTERNATIVE NAME 1: Ann" for each candidate'
KINDS = ("soc", "soi", "toc", "toi")

_FIELD = re.compile(r"#\s*([^:]+?)\s*:\s*(.*)")
_BALLOT = re.compile(r"(\d+)\s*[:,]?\s*((?:(?:\d+|\{[\d\s,]*\})[\s,]*)*)")
_RANK = re.compile(r"\{([^}]*)\}|(\d+)")


def load_preflib(file: Path, notes: list[str]) -> RankedFile:
    """Reads a file with rankings. Raises FileError."""
    lines = count_lines(file, BALLOT, notes)
    fields = {
        found[1].upper(): found[2].rstrip(" ,\t")
        for line in lines
        if (found := _FIELD.match(line.strip()))
    }
    start = "ALTERNATIVE NAME "
    names = {key.removeprefix(start): fields[key] for key in fields if key.startswith(start)}
    names = names if fields else _old_names(file, lines)
    if not names or (kind := fields.get("DATA TYPE", "soc").lower()) not in KINDS:
        problem = f"contains data of type {kind!r}, not rankings" if names else "has no candidates"
        raise FileError(file, None, f"{problem}; expected {NAMES}")
    return RankedFile(names, lines, _ballots, BALLOT, title=fields.get("TITLE", ""))


def _old_names(file: Path, lines: Counter[str]) -> dict[str, str]:
    """Removes the lines of the old header, and returns the names by number. Raises FileError."""
    header = [line for line in lines if line.strip()][: CANDIDATES_MAX + 2]
    count = int(found[1]) if header and (found := re.search(r"(\d{1,4})", header[0])) else 0
    names = {}
    for line in header[1 : count + 1]:
        number, _, name = line.strip(" ,\t").partition(",")
        names[number.strip()] = name.strip().strip('"')
    if not names or list(names) != [str(i) for i in range(1, count + 1)]:
        raise FileError(file, None, f"is missing the names of {count} candidates; expected {NAMES}")
    lines -= Counter(header[: count + 2])  # a ballot may look the same
    return names


def _ballots(line: str) -> Ballots:
    """Returns the ballots of a line. Raises ValueError."""
    text = line.strip(" ,\t")
    if not text or text.startswith("#"):
        return Ballots(0, ())
    found = _BALLOT.fullmatch(text)
    if found is None:
        raise ValueError(f"{text[:40]!r} is not a ballot")
    ranks = [(one[1] or one[2] or "").replace(",", " ").split() for one in _RANK.finditer(found[2])]
    return Ballots(ballots_number(found[1]), tuple(map(tuple, ranks)))
