"""Classifies a table cell as a number, a mark, no choice, or text."""

import re
import unicodedata
from functools import lru_cache
from typing import Literal

CellKind = Literal["blank", "number", "mark", "no", "overvote", "text"]

NUMBER_DIGITS_MAX = 9
"""Longer numbers are texts, such as the id of a ballot."""

WORDS_MAX = 50_000
"""How many different cells are remembered: names and numbers occur again and again."""

_FORMULA = re.compile(
    r"((?:^|[;,\t\r\n|])\s*)(?=[=@\uff1d\uff20]|[+\-\uff0b\uff0d](?![\d\s()/.-]*(?:$|[;,\t\r\n|])))"
)
"""What a spreadsheet can take for a formula, also if it splits cells at another character. Phone
numbers such as +49 30 123 are none."""

_BLANK = {
    "", "-", "--", "\u2013", "\u2014", "*", ".", "/", "n/a", "na", "nan", "null", "nil",
    "undervote", "undervoted", "skipped", "skip", "blank", "no opinion", "no rank",
    "not ranked", "unranked", "no vote",
    "no choice", "no answer", "no response", "empty",
}  # fmt: skip
_MARKS = {
    "x", "✓", "✔", "✗", "✘", "☑", "☒", "●", "•", "yes", "y", "true", "checked", "selected", "ja",
    "oui", "si", "sí", "sim", "approve", "approved", "wahr", "vrai", "verdadero", "vero", "ok",
}  # fmt: skip
_NO = {
    "no", "n", "-1", "false", "unchecked", "nein", "non", "não", "falsch", "faux", "falso", "☐",
    "○", "❌", "❔", "(ok)",
}  # fmt: skip
"""Date polls write "(OK)" and "❔" for "if need be"."""
_OVERVOTE = {"overvote", "overvoted", "over vote", "over-vote"}

_ORDINALS = [
    "first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth", "tenth",
]  # fmt: skip
_NUMERALS = ["one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"]
_BY_WORD = {word: i for words in (_ORDINALS, _NUMERALS) for i, word in enumerate(words, start=1)}
_WORD = "|".join(_BY_WORD)
_PLACE = (
    r"choice|preference|pref|rank(?:ing|ed)?|place|priority|pick|wahl|platz|choix|rang|préférence"
)
_END = r"st|nd|rd|th|er|ère|ème|e(?=\s)|\.|º|°"
"""What stands behind a number that says a place."""

_NUMBER = re.compile(
    rf"(?:(?:{_PLACE}|no\.?|nr\.?|\#)[\s_:.#-]*)?"
    rf"(?:(\d+)(?:[.,]0+)?(?:{_END})?|({_WORD}))"
    rf"(?:[\s_-]*(?:{_PLACE}|stars?|points?))?(?:\s*\([^)]*\))?"
)
"""3, 3.0, 3rd, 3., #3, Rank 3, 3rd choice, 3ème choix, third, 3 (best)."""

_WHOLE = re.compile(r"\d{1,9}|\d{1,3}(?:[,.'\u2019 ]\d{3}){1,3}")

_EXPONENT = re.compile(r"\d([.,]\d+)?e\+?0?\d")
"""3.00E+00, as spreadsheets write numbers in some formats."""

_RANK_IN_HEADER = (
    re.compile(rf"(?<![^\W_])(?:{_PLACE})[\s_:.#-]*(?:no\.?\s*)?(?:(\d+)|({_WORD}))(?![^\W_])"),
    re.compile(rf"(?<![^\W_])(?:(\d+)(?:{_END})?|({_WORD}))[\s_-]*(?:{_PLACE})(?![^\W_])"),
    re.compile(rf"^(?:(\d+)(?:{_END})?|({'|'.join(_ORDINALS)}))$"),
)
_RANK_AT_END = re.compile(
    rf"(?:(?<=[\[(])|(?<= - ))(?:(?:{_PLACE}) ?#?)?(?:(\d{{1,2}})(?:{_END})?|({_WORD}))"
    rf"(?: (?:{_PLACE}))?(?=(?: \([^()]*\))?[\])]?$)"
)
"""What a form adds to its question for each column: [2nd choice], or - Rank 2."""


@lru_cache(WORDS_MAX)
def key(text: str) -> str:
    """Returns a text without what does not matter between names: case, spaces, and how accents are
    composed."""
    return " ".join(unicodedata.normalize("NFKC", text).split()).casefold()


@lru_cache(WORDS_MAX)
def number(text: str) -> int | None:
    """Returns the number that a cell names, or None."""
    word = key(text)
    found = _NUMBER.fullmatch(word)
    if found is None and _EXPONENT.fullmatch(word):
        value = float(word.replace(",", "."))
        return int(value) if value.is_integer() else None
    if found is None:
        return None
    if found[2]:
        return _BY_WORD[found[2]]
    return int(found[1]) if len(found[1]) <= NUMBER_DIGITS_MAX else None


@lru_cache(WORDS_MAX)
def whole(cell: str) -> int | None:
    """Returns the whole number in a cell, or None. Spreadsheets may write it as 1,031."""
    if _WHOLE.fullmatch(cell):
        return int(re.sub(r"\D", "", cell))
    return number(cell)


@lru_cache(WORDS_MAX)
def kind_of(text: str) -> CellKind:
    """Returns what a cell says, if it is not the name of a candidate."""
    word = key(text).removeprefix("$")
    if word in _BLANK:
        return "blank"
    if word in _OVERVOTE:
        return "overvote"
    if number(text) is not None:
        return "number"
    return "mark" if word in _MARKS else "no" if word in _NO else "text"


def rank_in_header(text: str) -> tuple[int, str] | None:
    """Returns the rank that a column is for, such as 2 for "2nd choice mayor", and the rest."""
    word = key(text)
    for pattern in _RANK_IN_HEADER:
        if found := pattern.search(word):
            # The question itself can mention a rank. A bare number can be points, as in "(3)".
            end = _RANK_AT_END.search(word)
            if end and (word.endswith("]") or not end[0].isdecimal()):
                found = end
            rank = _BY_WORD[found[2]] if found[2] else int(found[1][:NUMBER_DIGITS_MAX])
            return rank, " ".join((word[: found.start()] + " " + word[found.end() :]).split())
    return None


def without_formulas(text: str) -> str:
    """Returns a cell that no spreadsheet carries out as a formula."""
    return _FORMULA.sub(r"\1'", text)
