"""The menus for the majority of a motion, and for the quorum of any question.

A draft stores each rule as a formula, such as "more than 2/3 of members". The menus only show it,
and write a new formula when an officer changes them. The fields for the majority of question 1:

| field | content |
|---|---|
| `majority1` | the formula. Without menus, or if it differs from the next field, it is the rule |
| `majority1_shown` | the formula from which the page has filled the menus |
| `majority1_usual` | one of `USUAL`, or `OTHER` |
| `majority1_more1`, `majority1_part1`, `majority1_of1` | the first `Condition` of `OTHER` |

The quorum has the same fields, but no usual values.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final, Literal, TypeAlias

import msgspec

from ballot.election.quorum import share

RuleName: TypeAlias = Literal["majority", "quorum"]

CONDITIONS_MAX: Final = 2
SIMPLE: Final = ""
UNANIMOUS: Final = "100%"
USUAL: Final = (SIMPLE, "2/3", "3/4", UNANIMOUS)
"""The formulas that the first menu offers."""
OTHER: Final = "other"

_AND = re.compile(r"\s*(?:[;·\n]|,\s|\band\b)\s*")
_AMOUNT = r"(?P<more>more than )?(?P<part>\S+(?: %)?)"
_MAJORITY = re.compile(rf"{_AMOUNT}(?: of (?:the )?(?P<of>(?:all )?(?:votes|members)))?")
_QUORUM = re.compile(
    rf"{_AMOUNT}(?: (?P<of_all>of (?:the )?(?:all |(?=members)))?(?P<of>votes|members))?"
)


class Condition(msgspec.Struct, frozen=True):
    """One row of menus. Without a `part`, the row is not used.

    - is_more: "more than" the part, and not "at least"
    - part: as typed, such as 2/3 or 25%. A quorum can also be a number
    - of: "votes" or "members". A majority can also be of "all votes" or "all members". A quorum
      can leave it empty if each member has one vote
    """

    is_more: bool = False
    part: str = ""
    of: str = ""


class RuleMenus(msgspec.Struct, frozen=True):
    """The state of all menus of one rule."""

    conditions: tuple[Condition, ...]
    usual: str = OTHER


def tidy(formula: str) -> str:
    """Returns a formula with single spaces, and with "66.7 %" for "66,7 %"."""
    return re.sub(r"(\d),(\d+ ?%)", r"\1.\2", " ".join(formula.split()))


def clauses(formula: str) -> list[str]:
    """Returns the text of each condition in a formula."""
    return [each for each in _AND.split(tidy(formula)) if each]


def is_half(part: str) -> bool:
    """Returns whether a part is one half. Without further words, it means "more than 1/2"."""
    try:
        number, whole = share(part)
    except ValueError:
        return False
    return number * 2 == whole


def quorum_condition(clause: str) -> Condition | None:
    """Returns the row of menus for one condition of a quorum, or None if there is none."""
    found = _QUORUM.fullmatch(clause)
    if found is None or (found["of"] and found["part"].isdecimal() == bool(found["of_all"])):
        return None
    return Condition(bool(found["more"]), found["part"], found["of"] or "")


def _majority_condition(clause: str) -> Condition | None:
    found = _MAJORITY.fullmatch(clause)
    if found is None:
        return None
    is_more = bool(found["more"]) or (not found["of"] and is_half(found["part"]))
    return Condition(is_more, found["part"], found["of"] or "votes")


def menus_of(name: RuleName, formula: str) -> RuleMenus | None:
    """Returns the menus that show a formula, or None if they cannot."""
    texts = clauses(formula)
    rows = [
        *filter(None, map(quorum_condition if name == "quorum" else _majority_condition, texts))
    ]
    has_loose_end = any(not each for each in _AND.split(tidy(formula))) and bool(formula)
    if len(rows) < len(texts) or len(rows) > CONDITIONS_MAX or has_loose_end:
        return None
    if name == "quorum":
        return RuleMenus(_filled(rows, Condition()))
    written = _majority_formula(rows)
    rows = rows or [Condition(True, "1/2", "votes")]  # where "other" begins
    return RuleMenus(_filled(rows, Condition(of="votes")), written if written in USUAL else OTHER)


def _filled(rows: Sequence[Condition], unused: Condition) -> tuple[Condition, ...]:
    return (*rows, *[unused] * (CONDITIONS_MAX - len(rows)))


def formula_of(name: RuleName, menus: RuleMenus) -> str:
    """Returns the formula for the state of the menus. It may be invalid, since parts are typed."""
    rows = [each for each in menus.conditions if each.part]
    if name == "quorum":
        return "; ".join(map(_quorum_clause, rows))
    return _majority_formula(rows) if menus.usual == OTHER else menus.usual


def _majority_formula(rows: Sequence[Condition]) -> str:
    """Returns just the fraction if that is enough, since that needs a lower feature level."""
    match rows:
        case [Condition(is_more=False, part=part, of="votes")] if not is_half(part):
            return part
    return "; ".join(f"{_amount(each)} of {each.of}" for each in rows)


def _quorum_clause(row: Condition) -> str:
    if not row.of:
        return _amount(row)
    return f"{_amount(row)} {'' if row.part.isdecimal() else 'of all '}{row.of}"


def _amount(row: Condition) -> str:
    return f"more than {row.part}" if row.is_more else row.part


def sent_formula(form: Mapping[str, str], name: RuleName, number: int, *, visible_rows: int) -> str:
    """Returns the rule of a question that a browser or a program has sent.

    Menus that nobody has changed keep the formula letter by letter. Browsers also send the rows
    that the page hides, so only the first `visible_rows` count.
    """
    field = f"{name}{number}"
    formula = form.get(field, "").replace("\r\n", "\n")
    if form.get(f"{field}_shown") != form.get(field, ""):
        return formula
    if not visible_rows:
        return ""
    rows = tuple(
        Condition(
            bool(form.get(f"{field}_more{row}")),
            tidy(form.get(f"{field}_part{row}", "")),
            form.get(f"{field}_of{row}", ""),
        )
        for row in range(1, visible_rows + 1)
    )
    chosen = formula_of(name, RuleMenus(rows, form.get(f"{field}_usual", OTHER)))
    shown = menus_of(name, formula)
    is_unchanged = shown and chosen == formula_of(name, shown)
    return formula if is_unchanged else re.sub(" ?/ ?", "/", chosen)
