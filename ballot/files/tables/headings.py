"""Classifies column headings: a candidate, a number of ballots, a sum, or data about voters.

A candidate can have any name, also Ward or Times. So these words are only a reason to ask.
"""

import re
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache
from typing import Literal

from ballot.files.sheets.cells import key, kind_of, number, rank_in_header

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

SURVEYMONKEY_ID = "Respondent ID"
"""The first heading in an export of SurveyMonkey."""

NOBODY = {
    "abstain", "abstained", "abstention", "abstentions", "enthaltung", "enthaltungen", "invalid",
    "spoilt", "ungültig", "invalid ballots", "invalid papers", "invalid votes", "spoilt ballots",
    "spoilt papers", "spoilt votes",
}  # fmt: skip
"""Answers that elect nobody, except in a motion."""

_NAME_IN_BRACKETS = re.compile(r"(.*?)\s*\[([^\[\]]+)\]\s*", re.DOTALL)
"""A question with a candidate in brackets, such as "Chair [Ann]"."""

_ONE_OF_SEVERAL = re.compile(r"\d|\s\w$")  # Candidate 1, or Option A
_CODE = re.compile(r"[A-Za-z]+\d*_\d+(?:_\w+)?")


def words_of(text: str) -> set[str]:
    """Returns the words of a heading or a cell, in lower case."""
    return set(re.findall(r"[^\W\d_]+|^#$", key(text)))


_COUNT = words_of("""
    votes ballots count counts quantity qty frequency freq times weight weights copies number
    total many n x anzahl stimmen stimmzettel nombre voix bulletins votos papeletas cantidad
    voti schede aantal stemmen antal stemmer röster liczba głosy głosów papers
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
    town city owner delegate pollid votetime
""")
_SUM = words_of("""
    points checksum control total totals sum sums summe gesamt insgesamt somme totaux suma
    totale totaal sumy subtotal mean average
""")
_SUMMARY_LABELS = {
    "members present", "present", "turnout", "votes cast", "ballots cast", "eligible voters",
    "absolute majority", "majority", "quorum", "absolutes mehr", "anwesende", "abgegebene stimmen",
    "stimmberechtigte", "présents", "votants", "inscrits", "exprimés", "majorité absolue",
}  # fmt: skip
"""Labels of the figures that minutes list below the votes."""
_VOTE = words_of("""
    answer ballot candidate choice favorite favourite option pick preference ranking vote voted
    kandidat stimme wahl choix
""")
_OFFICES = words_of("""
    board captain chair chairman chairperson chairwoman committee president secretary treasurer vice
    vorsitz vorstand
""")
_ASKING = words_of("vote choose rank elect prefer should select whom")
_CANDIDATES = words_of("candidate candidates nominee nominees option options kandidat candidat")
_EVENTS = words_of(
    "election elections vote poll meeting agm ballot results teller tellers wahl élection"
)
_FIGURES = words_of("members voters eligible electorate ballots papers votes valid cast all")
_ABOUT_RESPONSES = {
    "timestamp", "email", "e-mail", "email address", "comment", "comments", "remark", "remarks",
    "notes", "date",
}  # fmt: skip
_FREE_TEXT = words_of("comment comments remarks feedback suggestions anything why explain")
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
    if len(words) > 1 and words & _FREE_TEXT and words.isdisjoint(_ASKING):
        return "voter"
    counts, voter = words & _COUNT, words & _VOTER
    if counts and words <= _COUNT | _FILLERS:
        return "count"
    if voter and words <= _VOTER | _FILLERS:
        return "voter"
    known = words & (_COUNT | _VOTER | _FILLERS)
    if len(words) == 2 and len(known) == 1 and heading.istitle():
        return ""  # John Ward
    return "unsure" if (counts or voter) and len(known) * 2 >= len(words) else ""


def asks_for_vote(heading: str) -> bool:
    """Returns whether a heading is like "Your vote", "Chair" or "Who should be our delegate?"."""
    words = words_of(heading)
    if re.search(r"\d", heading) or key(heading) in COUNT_HEADINGS:
        return False  # Candidate 1
    own = words - _FILLERS - {"for", "top"}
    if own and own <= _VOTE | _OFFICES and not _ONE_OF_SEVERAL.search(heading):
        return True
    return len(words) > 2 and not words.isdisjoint(_ASKING) and words.isdisjoint(_FREE_TEXT)


def names_candidates(heading: str) -> bool:
    """Returns whether a heading is like "Candidate" or "Name of the nominee"."""
    words = words_of(heading) - _FILLERS - {"name"}
    return bool(words) and words <= _CANDIDATES and not _ONE_OF_SEVERAL.search(heading)


def is_heading(text: str) -> bool:
    """Returns whether a text is a heading that no candidate would have as a name."""
    is_known = key(text) in ID_HEADINGS | COUNT_HEADINGS or key(text) in _ABOUT_RESPONSES
    is_question = text.endswith(("?", ":")) or _NAME_IN_BRACKETS.fullmatch(text) is not None
    return is_known or is_question or asks_for_vote(text) or names_candidates(text)


def is_title(text: str) -> bool:
    """Returns whether a text is like "Spring election" or "Board vote 2026"."""
    words = words_of(text)
    is_about_event = not words.isdisjoint(_EVENTS) or re.search(r"[^\W\d] (?:19|20)\d\d$", text)
    return len(text.split()) > 1 and bool(is_about_event) and not meaning_of(text)


def is_figure(label: str) -> bool:
    """Returns whether a line of a tally may have the number of members or of papers."""
    return not words_of(label).isdisjoint(_FIGURES)


def is_motion_answer(cell: str) -> bool:
    """Returns whether a cell says yes, no or abstain in a word, unlike a cross."""
    is_word = kind_of(cell) in ("mark", "no") and len(cell) > 1 and cell.isalpha()
    return (is_word and key(cell) not in ("true", "false")) or key(cell) in NOBODY


@lru_cache(10_000)
def is_sum(text: str) -> bool:
    """Returns whether a cell or a heading says "Total" in some language, or "Members present"."""
    return key(text).rstrip(" :") in _SUMMARY_LABELS or meaning_of(re.sub(r"\d", "", text)) == "sum"


def numbered(heading: str) -> tuple[tuple[int, ...], str]:
    """Returns the numbers in a heading, or only its rank if it states one, and its other words."""
    rank, rest = rank_in_header(heading) or (None, key(heading))
    words = re.findall(r"\d+(?:st|nd|rd|th)?|[^\W\d_]+", rest)
    numbers = tuple(n for word in words if (n := number(word)) is not None)
    return (rank,) if rank else numbers, " ".join(word for word in words if number(word) is None)


def says_withdrawn(name: str) -> bool:
    """Returns whether a name has a remark that this candidate has withdrawn."""
    return bool(words_of(name) & _WITHDRAWN)


def is_id(heading: str) -> bool:
    """Returns whether a heading is like "Batch ID" or "No.", which no candidate is called."""
    return not words_of(heading).isdisjoint(("id", "#", "nr", "attempt")) or heading == "No."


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
