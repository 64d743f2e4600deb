"""Reads the Condorcet Election Format, which usually has the ending .cvotes.

#/Candidates: Ann ; Ben ; Carla
#/Number of Seats: 1
#/Weight Allowed: true
#/Implicit Ranking: false       candidates without a rank are not last, but left out
Ann > Ben = Carla * 3           three ballots; = joins equal candidates
member, late || Ben ^2          tags before ||; the weight of the ballot after ^
/EMPTY_RANKING/ * 2             two blank ballots
"""

import contextlib
import re
from pathlib import Path

from ballot.election.validation import NAME_CHARS_MAX
from ballot.files.formats.rankings import DIGITS_MAX, Ballots, RankedFile, ballots_number
from ballot.files.reading import count_lines

BALLOT = 'a ballot such as "Ann > Ben = Carla * 3"'

_FIELD = re.compile(r"\s*#/\s*([^:]+?)\s*:\s*(.*?)[\s,]*")
_EMPTY = re.compile(r"/EMPTY\w*/?", re.IGNORECASE)
_VOTE = re.compile(r"(?:.*\|\|)?([^*^]*)(?:\^\s*(\d+)\s*)?(?:\*\s*(\d+)\s*)?")


def load_cvotes(file: Path, notes: list[str]) -> RankedFile:
    """Reads a file with rankings. Raises FileError."""
    lines = count_lines(file, BALLOT, notes)
    fields = {found[1].lower(): found[2] for line in lines if (found := _FIELD.fullmatch(line))}
    weighted = fields.get("weight allowed", "").lower() == "true"
    implicit = fields.get("implicit ranking", "true").partition("#")[0].strip(" \t;").lower()
    if implicit not in ("true", "false"):
        notes.append(
            f"Implicit Ranking is {implicit[:40]!r} instead of true or false, so it is ignored."
        )
    names = dict.fromkeys(filter(None, map(str.strip, fields.get("candidates", "").split(";"))))
    if not names:
        for line in lines:
            with contextlib.suppress(ValueError):  # an error that comes again below
                names.update(dict.fromkeys(c for cell in _ballots(line).ranks for c in cell))
    own_seats = next((fields[key] for key in fields if key.startswith("number of seat")), "")
    if not own_seats.isdecimal() or not 0 < int(own_seats[:DIGITS_MAX]) < len(names):
        own_seats = "1"  # Condorcet writes 100 if nobody has set a number

    def read(line: str) -> Ballots:
        ballots = _ballots(line, weighted=weighted)
        for name in dict.fromkeys(c for cell in ballots.ranks for c in cell if c not in names):
            note = (
                f"{name[:NAME_CHARS_MAX]!r} appears on ballots but is not a candidate, so it is "
                "ignored."
            )
            if note not in notes:
                notes.append(note)
        ranks = (tuple(c for c in cell if c in names) for cell in ballots.ranks)
        return Ballots(ballots.n, tuple(cell for cell in ranks if cell))

    return RankedFile(
        {name: name for name in names},
        lines,
        read,
        BALLOT,
        seats=int(own_seats),
        unranked_are_last=implicit != "false",
    )


def _ballots(line: str, *, weighted: bool = False) -> Ballots:
    """Returns the ballots of a line. Raises ValueError."""
    text = line.partition("#")[0].strip(" \t,;")
    if not text:
        return Ballots(0, ())
    found = _VOTE.fullmatch(text)
    if found is None or "<" in text or ";" in found[1]:
        raise ValueError(f"{text[:40]!r} is not a ranking")
    n = ballots_number(found[3] or "1") * (ballots_number(found[2] or "1") if weighted else 1)
    ranking = found[1].strip()
    if _EMPTY.fullmatch(ranking):
        return Ballots(n, ())
    ranks = tuple(tuple(name.strip() for name in cell.split("=")) for cell in ranking.split(">"))
    if any("" in cell for cell in ranks):
        raise ValueError(f"{text[:40]!r} has a rank without a candidate")
    return Ballots(n, ranks)
