"""Reads a BLT file, the usual format for ranked ballots.

3 1                 three candidates, one seat
-2                  optional: candidate 2 has withdrawn
7 1 3 0             seven ballots rank candidate 1, then 3; 0 ends each ballot
1 2=3 1 0           = joins equal candidates, - is a skipped rank
0                   the end of the ballots
"Ann"               one line per candidate
"Ben"
"Carla"
"Chess club 2026"   the title

Programs and councils have dialects: commas instead of spaces, ballots without the last 0, no line
with 0 after them, names without quotes, all names in one line, or names after "Candidate 1" and
before a party. Options have square brackets: [nick ann ben carla], [withdrawn ben], [tie 3 1 2].
"""

import re
from collections import Counter
from collections.abc import Callable, Mapping
from functools import lru_cache
from pathlib import Path

from ballot.election.validation import CANDIDATES_MAX
from ballot.files.formats.rankings import CELLS_MAX, DIGITS_MAX, Ballots, RankedFile, ballots_number
from ballot.files.reading import HINT, FileError, read_blocks, texts

BALLOT = 'a ballot such as "7 1 3 0": the number of ballots, then the candidates\' numbers, then 0'
HEAD = 'a line such as "3 1": the number of candidates, then the number of seats'
NAMES_MAX = CANDIDATES_MAX + 10
"""Lines after the ballots: names, the title, and comments of some programs."""

TITLE_LINES_MAX = 10
"""Lines above the two numbers, such as a title or a hint for spreadsheets."""

_COMMENT = re.compile(r'/\*.*?\*/|#[^"]*$')
_TAG = re.compile(r"^\s*\([^)]*\)\s*")
"""Some programs write an id such as (A17) before each ballot."""

_OPTION = re.compile(r'[\s"]*\[\s*(\w+)\s*([^\]]*)\][\s,;"]*')
_NO_BALLOT = re.compile(rb'^[ \t"]*(?:0[ \t,;"]*$|[^\s\d(#"])', re.MULTILINE)
"""Finds blocks that have more than ballots."""

_MARK = re.compile(r"[\d=-]+")
_QUOTED = re.compile(r'"((?:[^"]|"")*)"')
_ALL_QUOTED = re.compile(r'"(?:[^"]|"")*"(?:[\s,;]+"(?:[^"]|"")*")*')
_PREFLIB_NAME = re.compile(r"^\s*#\s*ALTERNATIVE NAME \d+\s*:\s*")
_WITH_PARTY = re.compile(r'"?\s*Candidate\s*\d+\s*"?([,;\t])')


def load_blt(file: Path, notes: list[str]) -> RankedFile:
    """Reads a BLT file. Raises FileError."""
    parts = _Parts(file, notes)
    numbers = [str(i) for i in range(1, parts.candidates + 1)]
    nicks = dict(zip(parts.options.get("nick", ()), numbers, strict=False))
    withdrawn = [nicks.get(word, word.lstrip("-")) for word in parts.options.get("withdrawn", ())]
    if unknown := [word for word in withdrawn if word not in numbers]:
        problem = f"{unknown[0][:40]!r} is listed as withdrawn but is not a candidate"
        raise FileError(file, None, problem)
    if "tie" in parts.options:
        notes.append("The file's tie-breaking order is ignored: ties are decided by drawing lots.")
    ends = any(_words(text)[-1:] == ["0"] for text in parts.ballots)
    names, parties, title = parts.names(numbers)
    rank = lru_cache(CELLS_MAX)(lambda word: _rank(word, numbers, nicks))
    return RankedFile(
        names,
        parts.ballots,
        lambda text: _ballots(text, rank, ends=ends),
        BALLOT,
        title=title,
        seats=parts.seats,
        parties=parties,
        withdrawn=frozenset(withdrawn),
    )


class _Parts:
    """The parts of a file: the first line, options, ballots, and the lines with names."""

    def __init__(self, file: Path, notes: list[str]) -> None:
        self.file = file
        self.candidates = self.seats = 0
        self.options: dict[str, list[str]] = {}
        self.ballots: Counter[str] = Counter()
        self._last = 0
        """The number of the last line that is not empty."""
        self._rest: list[tuple[int, str]] = []
        """The lines after the ballots."""
        self._closed = False
        """Whether a line with 0 has ended the ballots."""
        for first, block in read_blocks(file, BALLOT, notes):
            lines = texts(block)
            if self.candidates and not (self._closed or self._rest or _NO_BALLOT.search(block)):
                self.ballots.update(lines)
                self._last = first + len(lines) - 1
                continue
            for number, given in enumerate(lines, start=first):
                line = _PREFLIB_NAME.sub("", given) if self._closed else given
                if text := _COMMENT.sub("", line).strip(" \t,;"):
                    self._last = number
                    self._add(number, line, text)
        if not self.candidates:
            raise self._too_early(HEAD)
        if not self._closed and not self._rest:
            raise self._too_early("a line with 0, which ends the ballots")

    def _add(self, number: int, line: str, text: str) -> None:
        words, nick = _words(line), self.options.get("nick", ())
        if HINT.fullmatch(text) or not (self.candidates or words):
            return
        if not self.candidates:
            numbers = [int(word) for word in words if word.isdecimal() and len(word) < DIGITS_MAX]
            if len(numbers) == len(words) == 2 and numbers[0] <= CANDIDATES_MAX and all(numbers):
                self.candidates, self.seats = numbers
            elif number > TITLE_LINES_MAX or not re.search(r"[^\W\d]", text):
                problem = f"{text[:40]!r} is not a valid first line for a BLT file; expected {HEAD}"
                raise FileError(self.file, number, problem)
        elif self._closed:
            self._rest.append((number, line))
        elif text.strip('"') == "0":
            self._closed = True
            self.ballots.update(line for _, line in self._rest)  # they are errors
            self._rest.clear()
        elif option := _OPTION.fullmatch(text):
            self.options[option[1].lower()] = option[2].split()
        elif words and all(word[0] == "-" and word[1:].isdecimal() for word in words):
            self.options.setdefault("withdrawn", []).extend(words)
        elif words and words[0].isdecimal() and all(_MARK.fullmatch(w) or w in nick for w in words):
            self.ballots.update([*(line for _, line in self._rest), line])
            self._rest.clear()
        else:
            self._rest.append((number, line))
        if len(self._rest) > NAMES_MAX:
            problem = f"too many lines without a ballot; expected {BALLOT}"
            raise FileError(self.file, number, problem)

    def names(self, numbers: list[str]) -> tuple[dict[str, str], dict[str, str], str]:
        """Returns the names of all candidates, their parties, and the title."""
        texts = [
            (number, (_COMMENT.sub("", line) if '"' in line else line).strip(" \t,;"))
            for number, line in self._rest
        ]
        if 0 < len(texts) < len(numbers):  # perhaps all names are in one line
            texts = [
                (number, f'"{name}"') for number, text in texts for name in _QUOTED.findall(text)
            ] or texts
        names: list[str] = []
        parties: dict[str, str] = {}
        for number, text in texts:
            if found := _WITH_PARTY.match(text):
                cells = [cell.strip(' "') for cell in text.split(found[1])]
                if '"' in text:
                    cells = [one.replace('""', '"') for one in _QUOTED.findall(text)] or cells
                _, name, party, *_ = (*cells, "", "", "")
                names.append(name)
                if party:
                    parties[str(len(names))] = party
            else:
                names.append(_unquoted(text))
            if "" in names[: len(numbers)]:
                raise FileError(self.file, number, f"{text[:40]!r} is not the name of a candidate")
        if len(names) < len(numbers):
            raise self._too_early(f"the name of candidate {len(names) + 1} in quotes")
        title = names[len(numbers)] if len(names) > len(numbers) else ""
        return dict(zip(numbers, names, strict=False)), parties, title

    def _too_early(self, expected: str) -> FileError:
        return FileError(self.file, self._last + 1, f"the file ends too early; expected {expected}")


def _unquoted(text: str) -> str:
    """Returns a name without quotes around it, also if it had two pairs of them.

    Some councils write the party behind the name: "Ann Ames" "Red Party".
    """
    if _ALL_QUOTED.fullmatch(text):
        name, *more = (one.replace('""', '"').strip() for one in _QUOTED.findall(text))
        name = " ".join([name, *(f'"{one}"' for one in more if one)])
    else:
        name = (text[1:-1] if text[0] in '"“„' else text).replace('""', '"').strip()
    return name[1:-1].strip() if name.count('"') == 2 and name[0] == name[-1] == '"' else name


def _words(line: str) -> list[str]:
    """Returns the words of a ballot, without its id."""
    text = _COMMENT.sub("", line) if "#" in line or "*" in line else line
    text = _TAG.sub("", text) if "(" in text else text
    return text.replace(",", " ").replace(";", " ").replace('"', " ").split()


def _ballots(line: str, rank: Callable[[str], tuple[str, ...]], *, ends: bool) -> Ballots:
    """Returns the ballots of a line. Raises ValueError. `ends`: a 0 ends each ballot."""
    words = _words(line)
    if not words:
        return Ballots(0, ())
    if not words[0].isdecimal() or (ends and (words[-1] != "0" or len(words) == 1)):
        raise ValueError(f"{line.strip()[:40]!r} is not a complete ballot")
    marks = words[1:-1] if ends else words[1:]
    return Ballots(ballots_number(words[0]), tuple([rank(word) for word in marks]))


def _rank(word: str, numbers: list[str], nicks: Mapping[str, str]) -> tuple[str, ...]:
    """Returns the candidates of one rank, such as "2" or "2=3". Raises ValueError."""
    cell = () if word == "-" else tuple(nicks.get(one, one) for one in word.split("="))
    for number in cell:
        if number not in numbers:
            raise ValueError(f"{word[:40]!r} is not a candidate number from 1 to {len(numbers)}")
    return cell
