"""Shortens and sanitises the names of candidates for display."""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Mapping
from functools import lru_cache

import msgspec

from ballot.election.counting.vacancies import origin_of
from ballot.election.messages import Contest, Definition
from ballot.election.short_names import SHORT_CHARS_MAX, Name, alike, cut, short_names  # noqa: F401
from ballot.election.validation import motion_answers
from ballot.i18n.language import current, later, say

CONTESTS_KEPT_MAX = 100
"""Their names are kept: those of 1,000 candidates need 30 ms, and each ballot page has them."""

TEXTS_KEPT_MAX = 5_000
"""Texts from right to left, of which an Arabic page has a hundred."""

JOINERS = "\u200c\u200d"
"""Invisible, but parts of words in some languages."""

_BLOCKS_FROM_RIGHT = re.compile(
    "[\u0590-\u08ff\ufb1d-\ufeff\U00010800-\U00010fff\U0001e800-\U0001efff]"
)
"""The blocks that have all letters of languages which are written from right to left."""

_COPY_NUMBER = re.compile(r"(?<=.) #[0-9]{1,4}$")
"""Tells the copies of an option apart, so it is never cut off."""

DIRECTION_MARKS = "\u200e\u200f\u061c"
"""Invisible, but usual beside numbers and signs in text from right to left."""

ISOLATE, END_ISOLATE = "\u2068", "\u2069"
NO_ISOLATES = {ord(ISOLATE): None, ord(END_ISOLATE): None}


ANSWERS = (later("Yes"), later("No"), later("Abstain"))
NOBODY = later("None of these")
"""The candidate that wins if nobody should."""


class _Names(dict[str, Name]):
    """Also knows the copies of an option, which are in the rounds of STV but on no ballot paper."""

    def __missing__(self, id: str) -> Name:
        origin = origin_of(id)
        if origin is None or origin[0] not in self:
            raise KeyError(id)
        name, number = self[origin[0]], origin[1]
        return Name(f"{name.full} #{number}", f"{name.short} #{number}", name.party)


@lru_cache(CONTESTS_KEPT_MAX)
def candidate_names(contest: Contest) -> Mapping[str, Name]:
    """Returns the name of each candidate by its id: see `short_names` and `visible`."""
    return _Names(
        (id, Name(visible(name.full), visible(name.short), visible(name.party)))
        for id, name in short_names(contest.candidates).items()
    )


def question_titles(questions: Mapping[str, Definition]) -> dict[str, str]:
    """Returns the title of each question by its key. Equal ones get their number on the paper."""
    uses = Counter(alike(each.title) for each in questions.values())
    return {
        key: visible(each.title if uses[alike(each.title)] == 1 else f"{each.title} ({number})")
        for number, (key, each) in enumerate(questions.items(), start=1)
    }


def own_answers(contest: Contest) -> dict[str, str]:
    """Returns the answers to a motion that are not the usual ones, by `yes`, `no` or `abstain`."""
    ids = motion_answers(contest) if contest.method == "motion" else {}
    names = {each.id: each.name for each in contest.candidates}
    usual = {answer.lower(): answer for answer in ANSWERS}
    return {word: names[id] for word, id in ids.items() if names[id] != usual[word]}


def with_usual_answers(definition: Definition) -> Definition:
    """Returns a question with the usual answers, such as "Yes" and "None of these", as readers say.

    Those that officers have written in their own words stay.
    """
    contest = definition.contest
    if current().code == "en":
        return definition
    answers = motion_answers(contest) if contest.method == "motion" else {}
    usual = {id for word, id in answers.items() if word not in own_answers(contest)}
    usual |= {each.id for each in contest.candidates if each.none_of_the_above}
    known = (*ANSWERS, NOBODY)
    candidates = tuple(
        msgspec.structs.replace(each, name=say(each.name))
        if each.id in usual and each.name in known
        else each
        for each in contest.candidates
    )
    contest = msgspec.structs.replace(contest, candidates=candidates)
    return msgspec.structs.replace(definition, contest=contest)


def shorten(text: str, limit: int) -> str:
    """Returns visible text of at most `limit` characters, with an ellipsis if it was cut."""
    text = text.removeprefix(ISOLATE).removesuffix(END_ISOLATE)
    return visible(cut(text, limit))


def terminal_width(text: str) -> int:
    """Returns how many columns of a terminal a text takes."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len  # slow to load, and most counts do not need it

    return cell_len(text)


def text_width(text: str) -> float:
    """Returns an estimate of the width of a text, as a number of small letters."""
    return sum(_letter_width(c) for c in text)


def fit(text: str, width: float) -> str:
    """Returns a text that is not wider than a number of small letters, cut if necessary."""
    if text_width(text) > width and (copy := _COPY_NUMBER.search(text)):
        return fit(text[: copy.start()], width - text_width(copy[0])) + copy[0]
    limit = len(text)
    while limit > 1 and text_width(shorten(text, limit)) > width:
        limit -= 1
    return shorten(text, limit)


def _letter_width(character: str) -> float:
    if terminal_width(character) == 2:
        return 1.8
    return 1.2 if character.isupper() else 1.0


def visible(text: str) -> str:
    """Returns text that cannot change the order or the look of the text around it.

    Characters that nobody can see are replaced by their code, since they can disguise a name. Text
    that is written from right to left is isolated, else numbers beside it change places. Text that
    this function has returned before stays as it is.
    """
    if text.isprintable() and not _BLOCKS_FROM_RIGHT.search(text):
        return text
    return _isolated(text)


@lru_cache(TEXTS_KEPT_MAX)
def _isolated(text: str) -> str:
    has_letters = has_letters_from_right(text)
    hidden = JOINERS + DIRECTION_MARKS if has_letters else JOINERS
    shown: list[str] = []
    opened: list[tuple[int, int]] = []  # the place of each isolate, and the letters before it
    letters = outside = 0  # from right to left
    for c in text:
        if c == ISOLATE:
            opened.append((len(shown), letters))
        elif c == END_ISOLATE and opened and opened[-1][1] < letters:
            opened.pop()
        elif not (c.isprintable() or c in hidden):
            shown.append(_code(c))
            continue
        elif _from_right(c):
            letters += 1
            outside += not opened
        shown.append(c)
    for place, _ in opened:  # without an end, it would isolate all text that follows
        shown[place] = _code(ISOLATE)
    if outside or (opened and has_letters):
        return "".join((ISOLATE, *shown, END_ISOLATE))
    return "".join(shown)


def printable(text: str) -> str:
    """Returns visible text for terminals and tables, where isolates would only be in the way."""
    return visible(text.translate(NO_ISOLATES)).translate(NO_ISOLATES)


def has_letters_from_right(text: str) -> bool:
    """Returns whether a part of a text is written from right to left."""
    return any(map(_from_right, _BLOCKS_FROM_RIGHT.findall(text)))


def _from_right(character: str) -> bool:
    """Returns whether this is a letter of a language that is written from right to left."""
    return character.isprintable() and unicodedata.bidirectional(character) in ("R", "AL")


def _code(character: str) -> str:
    return " " if unicodedata.category(character) == "Zs" else f"[U+{ord(character):04X}]"
