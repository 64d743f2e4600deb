"""Detects wording after a majority or quorum that implies a different rule than the one applied.

No list of such words is complete, so `quorum.words_warnings` names all unknown words, too.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

_OF_VOTES = re.compile(
    r" (?:majority|(?:of )?(?:(?:the|all|valid) )*(?:votes|ballots)(?: cast| for yes or no)?)",
    re.IGNORECASE,
)
_OF_PEOPLE = re.compile(
    r" (?:of )?(?:(?:the|all|eligible|registered) )*(?:members|voters|people|developers|owners)"
    r"(?: who (?:may|can) vote)?",
    re.IGNORECASE,
)


def _any_of(*words: str) -> re.Pattern[str]:
    return re.compile(rf"\b(?:{'|'.join(words)})\b", re.IGNORECASE)


_PEOPLE = _any_of(
    r"(?:members|\w*owners|\w*holders)(?!['\u2019]| meeting)",
    "membership|people|developers|delegates|directors|residents|households|units|everyone|everybody",
    "present(?! (?:by-?laws|rules|statutes))|attend(?:ing|ees|ance)|of (?:all|the (?:board|roll))$",
    r"\w*mitglieder|\w*eigentümer|anwesenden|\w*propriétaires|membres|présents",
    r"miembros|membros|membri|s[oó]cios|socis?|\w*propr?iet[aá]ri\w*|present[ei]s?",
    r"leden|eigenaars|eigenaren|aanwezigen|medlemmar\w*|członków|členů|членів",
)
_WHO_VOTED = _any_of(
    r"voting(?! \w*(?:members|owners|holders|delegates))|who voted?|cast|abgegebenen|abstimmenden",
    r"exprimée?s|votants|emitidos|votant(?:es|i)|uitgebrachte",
)
_ELECTORATE = _any_of(
    r"eligible|entitled|registered|electorate|all voters|(?:may|can) vote|voting (?:rights|power)",
    r"(?:stimm|wahl)berechtigten|inscrits|aventi diritto|stemgerechtigden",
)
_ABSTENTIONS = _any_of(
    r"(?<!not )(?<!without )(?:including|incl\.?|counting) (?:the )?(?:abstentions|blanks?)",
    r"abstentions (?:are )?(?:included|count as (?:no|against))",
)
_TURNOUT = _any_of(
    "of (?:the )?(?:valid )?(?:votes|ballots)$|(?:votes|ballots) cast",
    "of (?:those|the) (?:present|attending|attendees)|der (?:abgegebenen|anwesenden)|exprimée?s",
)
_WEIGHTS = _any_of(r"shares|capital|\w*anteile|tantièmes|millesimi")
_PLUS_ONE = re.compile(r"(?:\+ ?|\bplus )(?:1|one)\b", re.IGNORECASE)
_SECOND_NUMBER = re.compile(
    r"(?:\+|(?<!\d )\b(?:plus|and|or|but|least|most|than|minimum|und|oder|mindestens)) ?\d"
    r"|^ (?:to|:|/) ?(?!1\b)\d",
    re.IGNORECASE,
)


def _is_other_majority(number: str, words: str) -> bool:
    words = words.replace(f" {number}", "")  # a repeated number is no second condition
    if number.replace(" ", "") in ("50%", "1/2"):  # a motion always needs more yes than no votes
        words = _PLUS_ONE.sub("", words)
    if any(other.search(words) for other in (_ABSTENTIONS, _WEIGHTS, _PLUS_ONE, _SECOND_NUMBER)):
        return True
    # "Members present and voting" are exactly those whose votes are counted.
    has_voted = _WHO_VOTED.search(_ELECTORATE.sub("", words))
    return not has_voted and any(base.search(words) for base in (_PEOPLE, _ELECTORATE))


def _is_other_quorum(number: str, words: str) -> bool:
    words = words.replace(f" {number}", "")
    return any(other.search(words) for other in (_TURNOUT, _WEIGHTS, _PLUS_ONE, _SECOND_NUMBER))


class RuleWording(NamedTuple):
    """A kind of rule. Its number is a part of `base`, and the `usual` words say just that."""

    name: str
    base: str
    usual: re.Pattern[str]
    is_contradicted_by: Callable[[str, str], bool]


THRESHOLD = RuleWording("majority", "of the votes for yes or no", _OF_VOTES, _is_other_majority)
RATIO = RuleWording("majority", "of the votes", _OF_VOTES, _is_other_majority)
QUORUM = RuleWording("quorum", "of all who may vote", _OF_PEOPLE, _is_other_quorum)
