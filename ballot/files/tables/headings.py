"""Classifies column headings: a candidate, a number of ballots, a sum, or data about voters.

A candidate can have any name, also Ward or Times. So these words are only a reason to ask.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache
from typing import Literal

from ballot.files.sheets.cells import key, number, rank_in_header

Meaning = Literal["count", "sum", "voter", "unsure", ""]
"""The meaning of a column's heading. `unsure`: only some words suggest a count or a voter."""

COUNT_HEADINGS = {
    "votes",
    "ballots",
    "number of votes",
    "number of ballots",
    "# of votes",
    "# of ballots",
}
"""Headings that always mean a number of ballots. `writers.ballots_csv` writes "Votes"."""

ID_HEADINGS = {"id", "name", "full name", "voter", "member", "owner", "delegate"}
"""Unlike "Ward", these are nobody's name."""

NOBODY = {
    "abstain", "abstained", "abstention", "abstentions", "enthaltung", "enthaltungen", "invalid",
    "spoilt", "ungültig",
}  # fmt: skip
"""Answers that elect nobody, except in a motion."""

_REJECTION = re.compile(
    r"against|den(?:y|ied)|(?:decline|disapprove|oppose|refuse)d?|reject(?:ed)?"
    r"|(?:do not|don.t|not) approved?"
)

_NAME_IN_BRACKETS = re.compile(r"(.*?)\s*\[([^\[\]]+)\]\s*", re.DOTALL)
"""A question with a candidate in brackets, such as "Chair [Ann]"."""

_CODE = re.compile(r"[A-Za-z]+\d*_\d+(?:_\w+)?")


def withholds_approval(text: str) -> bool:
    """Returns whether a cell is an answer beside the mark "approve", and so is nobody's name."""
    return key(text) in NOBODY or bool(_REJECTION.fullmatch(key(text)))


def words_of(text: str) -> set[str]:
    """Returns the words of a heading or a cell, in lower case."""
    return set(re.findall(r"[^\W\d_]+|^#$", key(text)))


_COUNT = words_of("""
    votes ballots count counts quantity qty frequency freq times weight weights copies number
    total many n x anzahl stimmen stimmzettel nombre voix bulletins votos papeletas cantidad
    voti schede aantal stemmen antal stemmer röster liczba głosy głosów
""")
_VOTER = {"#"} | words_of("""
    id ids ballot ballotid voter voterid member person respondent response record serial row
    line nr no num token code index paper sheet card cvr osis nummer numéro número duration
    progress seconds minutes latitude longitude age year years birth old zip postcode batch ward
    precinct district tabulator contest machine phone status timestamp date time comment
    comments remark remarks finished name names note notes table typed by why reason address
    bemerkung bemerkungen paid present attended proxy checked valid verified house household
    flat unit apartment room floor section branch class team group department country role party
    entry ref shift email mail username language seed page key hash lastpage startlanguage
    submitdate feedback overvote duplicate start end completion submitted submission zeitstempel
    horodateur access taken who anything else wohnung haus eigentümer appartement propriétaire
""")
_SUM = words_of("""
    points checksum control total totals sum sums summe gesamt insgesamt somme totaux suma
    totale totaal sumy subtotal
""")
_SUMMARY_LABELS = {
    "members present", "present", "turnout", "votes cast", "ballots cast", "eligible voters",
    "absolute majority", "majority", "quorum", "absolutes mehr", "anwesende", "abgegebene stimmen",
    "stimmberechtigte", "présents", "votants", "inscrits", "exprimés", "majorité absolue",
}  # fmt: skip
"""Labels of the figures that minutes list below the votes."""
_FILLERS = words_of("of the in as a are you your is how when full at first last have been")
_WITHDRAWN = words_of("withdrawn withdrew zurückgezogen retiré retirée retirado ritirato")
_CHECKS = words_of("member members paid present attended proxy checked finished")


@lru_cache(10_000)
def meaning_of(heading: str) -> Meaning:
    """Returns what a heading says about its column, or an empty text if it may be a name."""
    words = words_of(heading)
    if not words or re.search(r"\d", heading):
        return ""  # Team 12
    if words & _SUM and words <= _SUM | _COUNT | _FILLERS:
        return "sum"
    if len(words) > 1:
        words -= {"n", "x"}  # Option N
        words -= set() if "of" in words else {"number"}  # House number
    counts, voter = words & _COUNT, words & _VOTER
    if counts and words <= _COUNT | _FILLERS:
        return "count"
    if voter and words <= _VOTER | _FILLERS:
        return "voter"
    known = words & (_COUNT | _VOTER | _FILLERS)
    if len(words) == 2 and len(known) == 1 and heading.istitle():
        return ""  # John Ward
    return "unsure" if (counts or voter) and len(known) * 2 >= len(words) else ""


def may_be_name(heading: str) -> bool:
    """Returns whether a heading suggests nothing but a candidate, or is the answer "No"."""
    return not meaning_of(heading) or key(heading) == "no"


@lru_cache(10_000)
def is_sum(text: str) -> bool:
    """Returns whether a cell or a heading says "Total" in some language, or "Members present"."""
    words = words_of(text)
    return key(text).rstrip(" :") in _SUMMARY_LABELS or (
        bool(words & _SUM) and words <= _SUM | _COUNT | _FILLERS
    )


def numbered(heading: str) -> tuple[tuple[int, ...], str]:
    """Returns the numbers in a heading, or only its rank if it states one, and its other words."""
    rank, rest = rank_in_header(heading) or (None, key(heading))
    words = re.findall(r"\d+(?:st|nd|rd|th)?|[^\W\d_]+", rest)
    numbers = tuple(n for word in words if (n := number(word)) is not None)
    return (rank,) if rank else numbers, " ".join(word for word in words if number(word) is None)


def says_withdrawn(name: str) -> bool:
    """Returns whether a name has a remark that this candidate has withdrawn."""
    return bool(words_of(name) & _WITHDRAWN)


def is_check(heading: str) -> bool:
    """Returns whether a heading is one that officers tick for each voter, such as "Paid"."""
    return bool(words := words_of(heading)) and words <= _CHECKS


def is_code(heading: str) -> bool:
    """Returns whether a heading is a survey program's code for a question, such as Q1_3."""
    return _CODE.fullmatch(heading) is not None


def questions_and_names(headings: Sequence[str]) -> list[tuple[str, str]]:
    """Returns (question, name) for each heading, such as "Chair [Ann]", "Chair - Ann".

    The question is empty if no other column has the same one.
    """
    starts = Counter(heading.rpartition(" - ")[0] for heading in headings)
    pairs = []
    for heading in headings:
        start, dash, end = heading.rpartition(" - ")
        if "!!" in heading:
            start, _, end = heading.partition("!!")
        elif found := _NAME_IN_BRACKETS.fullmatch(heading):
            start, end = found[1], found[2]
        elif not dash or starts[start] < 2:
            start, end = "", heading
        pairs.append((" ".join(start.split()), end.strip()))
    uses = Counter(question for question, _ in pairs)
    return [
        pair if uses[pair[0]] > 1 else ("", heading)
        for pair, heading in zip(pairs, headings, strict=True)
    ]
