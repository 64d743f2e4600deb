"""Says which rules each counting method reads, so that a vote shows no rule that its count ignores.

The officers' form, election files and the client all pass new questions through this table. The
writer and `definition_problem` must not, since stored votes with such rules have to pass the audit.
"""

from __future__ import annotations

from typing import Final

from msgspec import UNSET
from msgspec.structs import asdict, replace

from ballot.election import majorities
from ballot.election import messages as m
from ballot.election.quorum import quorum_number
from ballot.election.validation import KIND_OF_METHOD, MEEK, definition_problem, new_rules

_ALL: Final = tuple(KIND_OF_METHOD)
_CHOSEN: Final = ("plurality", "approval")
_GREGORY: Final = ("stv-scottish-wigm", "stv-minneapolis", "stv-portland")
_IN_ROUNDS: Final = ("irv", *_GREGORY, MEEK)
_RANKED: Final = (*_IN_ROUNDS, "schulze")

READ_BY: Final[dict[str, tuple[str, ...]]] = {
    "max_choices": _CHOSEN,
    "max_ranks": _RANKED,
    "overvote": (*_CHOSEN, *_RANKED, "motion"),
    "max_skipped_ranks": _RANKED,
    "duplicate": _RANKED,
    "eliminate": ("irv", *_GREGORY),
    "undeclared_write_ins_eliminated_first": ("irv", *_GREGORY),
    "stop": ("irv",),
    "tie": _ALL,
    "winner": _CHOSEN,
    "blank": _ALL,
    "quota": _GREGORY,
    "arithmetic": _GREGORY,
    "transfer": (*_GREGORY, MEEK),
    "one_transfer_per_stage": _GREGORY,
    "one_elected_per_stage": _GREGORY,
    "ties_allowed": ("schulze",),
    "unranked": ("schulze",),
    "strength": ("schulze",),
    "variant": _ALL,
    "default_option": ("schulze",),
    "quorum": ("schulze", "motion"),
    "majority": ("schulze",),
    "threshold": ("motion",),
    "max_score": ("star",),
    "finalist_ties": ("star",),
    "first_preference_required": _IN_ROUNDS,
    "majorities": ("motion",),
    "quorums": ("motion",),
    "casting_vote": ("motion",),
    "min_turnout": tuple(method for method in _ALL if method != "motion"),
    "bloc": ("star",),
    "vacant_seats": _ALL,
}
"""The methods that read each field of `Rules`, and the two limits of a `Contest`."""

_LIMITS: Final = ("max_choices", "max_ranks")
_TURNOUT: Final = "to require a turnout, use a rule such as `min_turnout: 10% of all members`"


def reads(method: str, rule: str) -> bool:
    """Returns whether a method can use a rule."""
    return method in READ_BY[rule]


def is_read(contest: m.Contest, rule: str) -> bool:
    """Returns whether the count of a contest follows a rule, given all its rules."""
    return not _why_unread(contest, rule)


def completed(contest: m.Contest) -> m.Contest:
    """Returns a program's new contest with the rules of its method, where it has set none."""
    given = {
        name: value
        for name, value in asdict(contest.rules).items()
        if value is not UNSET and value is not None and not isinstance(value, m.Unchosen)
    }
    rules = {"overvote": default_overvote(contest.method)}
    rules |= new_rules(contest.method, given, contest.seats)
    return replace(contest, rules=m.Rules(**rules))  # type: ignore[arg-type]


def default_overvote(method: str) -> m.Overvote:
    """Returns the rule `overvote` of a new contest, unless its method prescribes another."""
    return "skip" if KIND_OF_METHOD.get(method) == "r" else "not-counted"


def ignored_problem(definition: m.Definition) -> str | None:
    """Returns why a new election would not follow its rules. The writer finds all other faults."""
    if definition_problem(definition):
        return None
    if definition.roll == "open" and (rule := rule_that_needs_voters(definition.contest.rules)):
        return f'{rule} needs a list of voters: use roll="listed"'
    return unread_problem(definition.contest)


def unread_problem(contest: m.Contest) -> str | None:
    """Returns why no new vote may have this valid contest: its count would ignore a rule."""
    for rule in READ_BY:
        if _asks_for(contest, rule) and (why := _why_unread(contest, rule)):
            what = "a limit of choices" if rule in _LIMITS else f"the rule {rule}"
            is_turnout = rule == "quorum" and not contest.rules.min_turnout
            return f"{what} has no effect {why}; {_TURNOUT if is_turnout else 'remove it'}"
    return None


def rule_that_needs_voters(rules: m.Rules) -> str | None:
    """Returns one of these valid rules that cannot be counted without a list of voters, if any."""
    if rules.quorum and quorum_number(rules.quorum, None) is None:
        return f"the quorum {rules.quorum}"
    for text in (*(rules.quorums or ()), rules.min_turnout):
        if text and not isinstance(majorities.quorum(text)[0], int):
            return f"the quorum {text}"
    for text in rules.majorities or ():
        if majorities.majority(text).of_all:
            return f"the majority {text}"
    return None


def _why_unread(contest: m.Contest, rule: str) -> str:
    """Returns the words after "has no effect", or an empty text if the count follows the rule."""
    rules, method = contest.rules, contest.method
    if not reads(method, rule):
        return f"with {method}"
    if rule == "tie" and rules.tie == "most-recent-difference-then-lot":
        return "" if method in _IN_ROUNDS else f"with {method}, which has no earlier rounds"
    if method == "schulze" and rule in ("quorum", "majority") and not rules.default_option:
        return "with schulze unless default_option is set"
    if method == "schulze" and rule in ("overvote", "max_skipped_ranks") and rules.ties_allowed:
        return "with ties_allowed"
    return ""


def _asks_for(contest: m.Contest, rule: str) -> bool:
    """Returns whether the value of a rule demands more than happens without it."""
    if rule in _LIMITS:
        most = getattr(contest, rule)
        is_plain_motion = (contest.method, rule, most) == ("motion", "max_choices", 1)
        return most is not None and most < len(contest.candidates) and not is_plain_motion
    value = getattr(contest.rules, rule)
    if rule == "overvote":
        return bool(value == "exhaust")  # every new contest gets one of the other two
    return value is not UNSET and value is not False and value != getattr(m.Rules(), rule)
