"""Reads ABIF, the Aggregated Ballot Information Format.

{"title": "Where to meet"}
=ann:[Ann Ames]                     ann means Ann Ames on ballots
27: ann>ben=[Carla Cole]>dora       27 ballots; = or a comma joins equal candidates
12: ann/5>ben/3                     with scores
"""

import contextlib
import re
from pathlib import Path

from ballot.election.messages import SCORE_MAX
from ballot.files.formats.rankings import Ballots, RankedFile, ballots_number
from ballot.files.reading import count_lines

BALLOT = 'a ballot such as "27: ann>ben=carla" or "27: ann/5,ben/3"'

_FIELD = re.compile(r"""\s*\{\s*["']?([\w ]+?)["']?\s*:\s*["']?(.*?)["']?\s*\}[\s,;]*""")
_CANDIDATE = re.compile(r"""\s*=\s*[\["]?([^:\]"]+?)[\]"]?\s*:\s*\[?([^\]]*)\]?[^\]]*""")
_VOTE = re.compile(r"\s*(\d+)\s*[:*]\s*(.*?)[\s,;]*")

_ITEM = re.compile(
    r"""\s*(?:\[([^\]]*)\]|"([^"]*)"|([^\[\]"/>=,#:]+))\s*(?:/\s*(\d+))?\s*([>=,]|$|(?=[#:]))"""
)
_REST = re.compile(r"\s*[,;]*\s*(?::\s*\{.*\}\s*)?(?:#.*)?")
"""What may follow a ballot: more data, and a comment."""


def load_abif(file: Path, notes: list[str]) -> RankedFile:
    """Reads a file with rankings or scores. Raises FileError."""
    fields: dict[str, str] = {}
    names: dict[str, str] = {}
    lines: dict[str, int] = {}
    for line, n in count_lines(file, BALLOT, notes).items():
        if found := _FIELD.fullmatch(line):
            fields[found[1].lower()] = found[2]
        elif found := _CANDIDATE.fullmatch(line):
            names[found[1]] = found[2].strip() or found[1]
        elif line.strip(" \t,;") and not line.lstrip().startswith("#"):
            lines[line] = n
    best_score, declared = 0, bool(names)
    has_commas = False
    for line in lines:
        with contextlib.suppress(ValueError):  # an error that comes again below
            ballots = _ballots(line)
            has_commas |= "," in line and any(cell[1:] for cell in ballots.ranks)
            best_score = max(best_score, *(ballots.scores or {"": 0}).values())
            for key in (key for cell in ballots.ranks for key in cell if key not in names):
                names[key] = key
                if declared:
                    notes.append(
                        f"{key!r} appears on ballots but is not in the list of candidates."
                    )
    if best_score:
        given_best = fields.get("max_rating", "")
        best_score = max(best_score, int(given_best) if given_best.isdecimal() else SCORE_MAX)
    return RankedFile(
        names,
        lines,
        _ballots,
        BALLOT,
        title=fields.get("title", ""),
        best_score=best_score,
        has_only_lists=not best_score and has_commas and not any(">" in line for line in lines),
    )


def _ballots(line: str) -> Ballots:
    """Returns the ballots of a line. Raises ValueError."""
    found = _VOTE.fullmatch(line)
    if found is None:
        raise ValueError(f"{line.strip()[:40]!r} is not a ballot")
    text, at = found[2], 0
    ranks: list[tuple[str, ...]] = [()]
    scores: dict[str, int] = {}
    ordered = False
    while item := _ITEM.match(text, at):
        key = item[1] or item[2] or (item[3] or "").strip()
        ranks[-1] += (key,)
        if item[4]:
            scores[key] = ballots_number(item[4])
        at = item.end()
        if item[5] == ">":
            ordered = True
            ranks.append(())
        elif item[5] not in ("=", ","):
            break
    if not _REST.fullmatch(text, at) or (ordered and not ranks[-1]):
        raise ValueError(f"{text[at:][:40]!r} is not a candidate")
    marked = tuple(ranks) if ranks[0] else ()
    if scores and not ordered:  # a list of scores, in any order
        marked = tuple(
            tuple(key for key in scores if scores[key] == score)
            for score in sorted({*scores.values()}, reverse=True)
        )
    return Ballots(ballots_number(found[1]), marked, scores or None)
