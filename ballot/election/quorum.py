"""Parses the quorums and fractions in the rules of a contest."""

from __future__ import annotations

import re
from collections.abc import Iterator
from math import isqrt

import msgspec

from ballot.election.messages import Definition, Rules
from ballot.election.phrases import Phrase, later
from ballot.election.rule_wording import QUORUM, RATIO, THRESHOLD, RuleWording

_NUMBER = re.compile(r"(\d{1,12})(?:\.(\d{1,20}))?(?P<words> (?:votes|ballots)\b.*)?")
_SHARE = re.compile(r"(\d{1,6})(?:/([1-9]\d{0,5})|(?:\.(\d{1,6}))? ?%)(?P<words> .*)?")
_ROOT = re.compile(r"(?:(\d{1,6}) ?\* ?)?sqrt\(\w+\)(?: ?/ ?([1-9]\d{0,5}))?(?P<words> .*)?")
_RATIO = re.compile(r"(\d{1,6})(?::([1-9]\d{0,5}))?(?P<words> .*)?")


def share(text: str) -> tuple[int, int]:
    """Returns numerator and denominator of "2/3" or "66.7%". Raises ValueError."""
    found = _SHARE.fullmatch(text)
    if found is None:
        raise ValueError(Phrase('{text} is not a share such as "2/3" or "25%"', text=repr(text)))
    whole, denominator, decimals, _ = found.groups()
    if denominator:
        return int(whole), int(denominator)
    decimals = decimals or ""
    return int(whole + decimals), 100 * 10 ** len(decimals)


def without_words(rule: str) -> str:
    """Returns a quorum or share without the words behind it: "25%" for "25% of the members"."""
    for pattern in (_NUMBER, _ROOT, _SHARE, _RATIO):
        if found := pattern.fullmatch(rule):
            return rule.removesuffix(found["words"] or "")
    return rule


def words_problem(rules: Rules, *, can_warn: bool = True) -> str | None:
    """Returns why the words of a new rule are refused, or None.

    The count ignores the words after a number, so they must not ask for another rule. A caller that
    cannot show `words_warnings` refuses unknown words, too. Existing rules can have any words.
    """
    for wording, number, words in _with_unknown_words(rules):
        if not can_warn or wording.is_contradicted_by(number, words):
            return (
                f"the {wording.name} {number + words!r} would only mean {number} {wording.base}; "
                f"write {number!r} if that is what you intend"
            )
    return None


def words_warnings(rules: Rules) -> list[str]:
    """Returns a warning for each rule whose words may not say what is counted."""
    return [
        f"The {wording.name} {number + words!r} is counted as {number} {wording.base}. "
        "The words after the number have no effect."
        for wording, number, words in _with_unknown_words(rules)
    ]


def _with_unknown_words(rules: Rules) -> Iterator[tuple[RuleWording, str, str]]:
    """Yields each rule's number and words, unless they are known to say what is counted."""
    for wording, rule in (
        (THRESHOLD, rules.threshold),
        (RATIO, rules.majority),
        (QUORUM, rules.quorum),
    ):
        text = str(rule or "")
        number = without_words(text)
        words = text.removeprefix(number)
        if words and not wording.usual.fullmatch(words) and not _NUMBER.fullmatch(text):
            yield wording, number, words


def ratio(text: str) -> tuple[int, int]:
    """Returns the numbers of "3:1", which can also be "3". Raises ValueError."""
    found = _RATIO.fullmatch(text)
    if found is None:
        raise ValueError(f'{text!r} is not a ratio such as "3:1"')
    return int(found[1]), int(found[2] or 1)


def quorum_number(quorum: int | str, eligible: int | None) -> int | None:
    """Returns the smallest number that reaches a quorum.

    Returns None if the quorum depends on how many people may vote (`eligible`), and this is not
    known. Raises ValueError for a text that is not a quorum.
    """
    if isinstance(quorum, int):
        return quorum
    if found := _NUMBER.fullmatch(quorum):
        return int(found[1]) + (int(found[2] or 0) > 0)
    if found := _ROOT.fullmatch(quorum):
        if eligible is None:
            return None
        return _root(int(found[1] or 1) ** 2 * eligible, int(found[2] or 1) ** 2)
    try:
        part, whole = share(quorum)
    except ValueError:
        problem = later('{text} is not a quorum such as 45, "1/3", "25%" or "3*sqrt(eligible)/2"')
        raise ValueError(Phrase(problem, text=repr(quorum))) from None
    return None if eligible is None else -(-part * eligible // whole)


def _root(dividend: int, divisor: int) -> int:
    """Returns the square root of a fraction, rounded up. Exact, since it only uses integers."""
    root = isqrt(dividend // divisor)
    return root if root * root * divisor >= dividend else root + 1


def with_known_quorum(definition: Definition, eligible: int | None) -> Definition:
    """Returns a definition whose quorum is a number, if this can be computed."""
    rules = definition.contest.rules
    if not isinstance(rules.quorum, str):
        return definition
    number = quorum_number(rules.quorum, eligible)
    if number is None:
        return definition
    contest = msgspec.structs.replace(
        definition.contest, rules=msgspec.structs.replace(rules, quorum=number)
    )
    return msgspec.structs.replace(definition, contest=contest)


def unchecked(quorum: str) -> str:
    """Returns the note on a quorum that could not be computed."""
    note = later("The quorum was not checked: {rule} needs the number of people who may vote.")
    return Phrase(note, rule=repr(quorum))
