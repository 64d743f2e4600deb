"""Checks definitions and ballots, and says what each method requires of them.

Each check returns a text that describes the first problem, or None. The writer refuses commands
with these checks, and `ballot.files` checks files with them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec import UNSET

from ballot.election import majorities
from ballot.election import messages as m
from ballot.election.combinations import rule_against
from ballot.election.edition import edition_problem
from ballot.election.phrases import problem_of
from ballot.election.quorum import quorum_number, ratio, share
from ballot.election.scores import scores_to_choice

ABOUT_CHARS_MAX = 2_000
"""The description of a candidate, or of a question without `long_about`."""
WORDING_CHARS_MAX = 20_000
"""The wording of a question, or the introduction to a ballot paper."""
LONG_ABOUT_CHARS_MAX = 2 * WORDING_CHARS_MAX + 3
"""With `long_about`. The first question also holds the introduction, and three line breaks."""

MEEK: Final = "stv-meek"

KIND_OF_METHOD: dict[str, m.BallotKind] = {
    "plurality": "v",
    "approval": "a",
    "irv": "r",
    "stv-scottish-wigm": "r",
    "stv-minneapolis": "r",
    "stv-portland": "r",
    MEEK: "r",
    "schulze": "r",
    "star": "s",
    "motion": "v",
}
"""The kind of ballot for each counting method. Kind x fits every method."""

PRESCRIBED_RULES: dict[str, dict[str, Any]] = {
    "stv-scottish-wigm": {
        "overvote": "exhaust",
        "max_skipped_ranks": 0,
        "tie": "most-recent-difference-then-lot",
        "first_preference_required": True,
    },
    "stv-minneapolis": {"one_elected_per_stage": True},
    MEEK: {"tie": "most-recent-difference-then-lot", "transfer": "meek"},
    "star": {"finalist_ties": "match-ups"},
}
"""Rules of new elections that differ from the defaults of `Rules`.

Scotland: SSI 2007/42, article 2 (a paper counts for preferences "in consecutive order"), rule 45
(valid papers give a first preference), and rules 49 and 51 (ties). Minneapolis: Code of Ordinances,
section 167.70 (c)(1)(d). STAR: the Official Tiebreaker
Protocol, https://www.starvoting.org/ties.
"""

KIND_NAMES: dict[m.BallotKind, str] = {
    "r": "ranked",
    "a": "approval",
    "v": "choice",
    "s": "score",
    "x": "not tallied",
}

SECRET_BALLOTS_MIN = 5
"""With fewer ballots, a result would show who chose what. Fewer envelopes are never opened."""
SECRET_CANDIDATES_MAX = 255
"""A mark in an envelope is one byte."""
HOLDERS = 4
"""Communities that open envelopes together. A single server is the only holder."""
PUBLIC_KEY_BYTES = 32

OFFICERS_DECIDE_TIES = ("plurality", "approval", "motion")
"""Methods for which the rule `tie` can be `officers`."""
CASTING_VOTE: Final = "after-majorities"
ONE_SEAT = ("irv", "motion")
"""Methods that always fill one seat."""
NOT_FOR_MEEK = (
    "eliminate",
    "undeclared_write_ins_eliminated_first",
    "quota",
    "arithmetic",
    "one_transfer_per_stage",
    "one_elected_per_stage",
)
"""Rules of the other kinds of STV. Meek's method cannot follow them."""

NOT_TALLIED = ("blank", "overvote", "informal")
BLANK = m.Choice("x", (("blank",),))

NAME_CHARS_MAX = 256
"""Length of a key, actor, credential, precinct, id or name. Longer ones would fill the log."""

CANDIDATES_MAX = 1_000
"""Several times more than on the longest known ballot paper."""

SCORES_MAX = 100
"""The highest `max_score`: more steps say nothing more about candidates."""

RANKS_MAX = 1_000
"""The limit if the definition has none. More ranks than candidates make no sense."""

Problem = tuple[m.RefusalReason, str]
"""Why the rules refuse something: for programs, and for people."""


def new_rules(method: str, given: Mapping[str, Any], seats: int = 1) -> dict[str, Any]:
    """Returns the rules of a new election: the given ones, else those that the method prescribes.

    An election that exists keeps the rules of its definition. They are complete: what is not set
    there must not be filled in.
    """
    rules = {**PRESCRIBED_RULES.get(method, {}), **given}
    if needs_casting_vote(method, rules):
        rules.setdefault("casting_vote", CASTING_VOTE)
    if method == "star" and seats != 1:
        rules.setdefault("bloc", True)
    return rules


def has_statute_rules(contest: m.Contest) -> bool:
    """Returns whether a contest uses Meek, Bloc STAR or `min_turnout`."""
    rules = contest.rules
    is_bloc = contest.method == "star" and contest.seats > 1
    return contest.method == MEEK or is_bloc or rules.min_turnout is not UNSET


def marker_problem(contest: m.Contest) -> str | None:
    """Checks that a contest for the log has the rule that makes older versions refuse it.

    They replay a log without checking its method or seats, but cannot decode an unknown rule.
    """
    if contest.method == MEEK and not contest.rules.transfer:
        return f'{MEEK} needs the rule transfer="meek"'
    if contest.method == "star" and contest.seats > 1 and not contest.rules.bloc:
        return f"star fills one seat, not {contest.seats}, unless the rule bloc is true"
    return None


def needs_casting_vote(method: str, rules: Mapping[str, Any]) -> bool:
    """Returns whether the rule `casting_vote` can change a result.

    No other vote gets it, so their hashes stay the same, and older nodes can still hold them.
    """
    has_lists = bool(rules.get("majorities") or rules.get("quorums"))
    return method == "motion" and rules.get("tie") == "officers" and has_lists


def name_problem(what: str, name: str) -> str | None:
    """Checks the length of a name; `what` describes it in the text."""
    if not name:
        return f"the {what} is empty"
    if len(name) > NAME_CHARS_MAX:
        return f"the {what} {name[:20]!r}... has {len(name)} characters, over {NAME_CHARS_MAX}"
    return None


def folded(name: str) -> str:
    """Returns a name without the differences that people overlook: case and spaces."""
    return " ".join(name.split()).casefold()


def definition_problem(definition: m.Definition) -> str | None:
    """Checks the definition of a new election."""
    contest = definition.contest
    return (
        name_problem("title", definition.title)
        or name_problem("contest id", contest.id)
        or _method_problem(contest)
        or _candidates_problem(contest)
        or _limits_problem(contest)
        or _rules_problem(contest)
        or _meek_problem(contest)
        or _turnout_problem(contest)
        or _codes_problem(definition)
        or _secrecy_problem(definition)
        or rule_against(definition)
        or edition_problem(definition)
    )


def _codes_problem(definition: m.Definition) -> str | None:
    """Checks the fields for elections with codes."""
    about = (definition.about, *(each.about for each in definition.contest.candidates))
    limit = LONG_ABOUT_CHARS_MAX if definition.long_about else ABOUT_CHARS_MAX
    if len(definition.about or "") > limit:
        return f"the description of the question is longer than {limit:,} characters"
    if any(len(each.about or "") > ABOUT_CHARS_MAX for each in definition.contest.candidates):
        return f"the description of a candidate is longer than {ABOUT_CHARS_MAX:,} characters"
    if definition.long_about is not UNSET and not definition.about:
        return "long_about needs a description in about"
    opens, closes, paper = definition.opens, definition.closes, definition.paper
    if not definition.has_codes and any((*about, opens, closes, definition.time_zone, paper)):
        return 'about, opens, closes, time_zone and paper need roll "codes"'
    if definition.paper_totals is not UNSET and not definition.has_codes:
        return 'paper_totals needs roll "codes"'
    if opens and closes and opens >= closes:
        return "the election would close before it opens"
    return None


def _secrecy_problem(definition: m.Definition) -> str | None:
    """Checks what secret ballots need."""
    holders = definition.holders or ()
    if definition.secrecy == "named":
        if definition.small_box:
            return 'small_box needs secrecy "secret"'
        return 'holders need secrecy "secret"' if holders else None
    if not definition.paper or not definition.officers:  # they need roll "codes"
        return "secret ballots need codes and officers: create the vote in a browser"
    if definition.paper.codes < SECRET_BALLOTS_MIN:
        return f"secret ballots need at least {SECRET_BALLOTS_MIN} members"
    if len(definition.contest.candidates) > SECRET_CANDIDATES_MAX:
        return f"secret ballots can have at most {SECRET_CANDIDATES_MAX} candidates"
    if len({each.name for each in holders}) != len(holders) or len(holders) not in (1, HOLDERS):
        return f"secret ballots need {HOLDERS} communities that open them, or a single server"
    for holder in holders:
        if problem := name_problem("name of a community", holder.name):
            return problem
    if len({each.key for each in holders if len(each.key) == PUBLIC_KEY_BYTES}) != len(holders):
        return "each community that opens envelopes needs a key of its own"
    return None


def _method_problem(contest: m.Contest) -> str | None:
    if contest.method in KIND_OF_METHOD:
        return None
    known = ", ".join(KIND_OF_METHOD)
    return f"method {contest.method[:NAME_CHARS_MAX]!r} is not supported; choose from {known}"


def _candidates_problem(contest: m.Contest) -> str | None:
    count = len(contest.candidates)
    if not 1 <= count <= CANDIDATES_MAX:
        return f"there are {count} candidates, expected 1 to {CANDIDATES_MAX}"
    seen = {m.UNKNOWN_CANDIDATE}
    for candidate in contest.candidates:
        if problem := name_problem("candidate id", candidate.id) or name_problem(
            f"name of the candidate {candidate.id!r}", candidate.name
        ):
            return problem
        if candidate.id in seen:
            return f"candidate id {candidate.id!r} is used twice, or reserved"
        seen.add(candidate.id)
    return None


def _limits_problem(contest: m.Contest) -> str | None:
    limits = {
        "seats": (contest.seats, CANDIDATES_MAX),
        "max_ranks": (contest.max_ranks, RANKS_MAX),
        "max_choices": (contest.max_choices, CANDIDATES_MAX),
        "max_score": (contest.rules.max_score or None, SCORES_MAX),
    }
    for name, (value, most) in limits.items():
        if value is not None and not 1 <= value <= most:
            return f"{name} is {value}, expected 1 to {most}"
    return None


def _rules_problem(contest: m.Contest) -> str | None:
    rules, method = contest.rules, contest.method
    if rules.max_skipped_ranks is not None and rules.max_skipped_ranks < 0:
        return f"max_skipped_ranks is {rules.max_skipped_ranks}, expected 0 or more"
    fitting = ("skip", "exhaust") if KIND_OF_METHOD[method] == "r" else ("not-counted",)
    if rules.overvote not in (None, *fitting):
        return (
            f"overvote rule {rules.overvote!r} cannot be used with {method}; use "
            f"{' or '.join(fitting)}"
        )
    if rules.tie == "officers" and method not in OFFICERS_DECIDE_TIES:
        known = ", ".join(OFFICERS_DECIDE_TIES)
        return f"officers decide ties only for {known}"
    if rules.unranked == "not-compared":  # the pages of voters and older versions do not know it
        return "unranked rule 'not-compared' is only for files of ballots; use tied-last"
    if method in ONE_SEAT and contest.seats != 1:
        return f"{method} fills one seat, not {contest.seats}"
    if rules.bloc is not UNSET and (method != "star" or contest.seats == 1):
        return "the rule bloc is only for star with several seats; remove it"
    if method.startswith("stv") and rules.stop != "majority-of-continuing":
        return (
            f"stop rule {rules.stop!r} cannot be used with {method}, which ends when all seats are "
            "filled"
        )
    if rules.default_option and rules.default_option not in {c.id for c in contest.candidates}:
        return f"default_option {rules.default_option[:NAME_CHARS_MAX]!r} is not a candidate"
    if method == "motion" and len(motion_answers(contest)) < len(contest.candidates):
        return "the candidates of a motion are yes, no and, optionally, abstain"
    return _numbers_problem(contest)


def _meek_problem(contest: m.Contest) -> str | None:
    rules, method = contest.rules, contest.method
    if rules.transfer and (rules.transfer == "meek") != (method == MEEK):
        return f"transfer rule {rules.transfer!r} cannot be used with {method}; remove it"
    if method == MEEK:
        for name in NOT_FOR_MEEK:
            if getattr(rules, name) != getattr(m.Rules(), name):
                return f"the rule {name} cannot be used with {MEEK}; remove it"
    return None


def _turnout_problem(contest: m.Contest) -> str | None:
    rule = contest.rules.min_turnout
    if rule is UNSET:
        return None
    if contest.method == "motion":
        return "min_turnout is not for motions; use quorums"
    if majorities.problem((), (rule,)):
        return (
            f"min_turnout {rule[:NAME_CHARS_MAX]!r} is not a possible turnout such as "
            '"10% of all members" or "20 members"'
        )
    return None


def _numbers_problem(contest: m.Contest) -> str | None:
    """Checks the rules that are numbers in a text."""
    rules = contest.rules
    if rules.majorities or rules.quorums:
        if contest.method != "motion" or rules.quorum or rules.threshold:
            return "majorities and quorums are for motions, in place of threshold and quorum"
        return majorities.problem(rules.majorities or (), rules.quorums or ())
    try:
        if rules.quorum:
            quorum_number(rules.quorum, None)
        if rules.majority:
            ratio(rules.majority)
        if rules.threshold:
            share(rules.threshold)
    except ValueError as error:
        return problem_of(error)
    return None


def motion_answers(contest: m.Contest) -> dict[str, str]:
    """Returns the ids of the answers to a motion, by "yes", "no" and "abstain".

    An answer is found by its id or name. Returns nothing if "yes" or "no" is missing.
    """
    answers: dict[str, str] = {}
    for candidate in contest.candidates:
        for word in (candidate.id.lower(), candidate.name.lower()):
            if word in ("yes", "no", "abstain"):
                answers.setdefault(word, candidate.id)
                break
    return answers if "yes" in answers and "no" in answers else {}


def numbers_to_choice(contest: m.Contest, numbers: Mapping[str, int]) -> m.Choice:
    """Returns the choice with these ranks or scores, or with 1 for each chosen candidate.

    Ranks that are left out have no effect. Raises ValueError for a number that is not possible.
    """
    given = {id: number for id, number in numbers.items() if number}
    if not given:
        return BLANK
    kind = KIND_OF_METHOD[contest.method]
    if kind == "s":
        return scores_to_choice(given, contest)
    if kind == "r":
        ranks: dict[int, list[str]] = {}
        for id, rank in given.items():
            ranks.setdefault(rank, []).append(id)
        return m.Choice("r", tuple(tuple(ids) for _, ids in sorted(ranks.items())))
    if max(given.values()) > 1:
        raise ValueError("a candidate can only be chosen or not chosen")
    return m.Choice(kind, (tuple(given),))


def choice_problem(contest: m.Contest, choice: m.Choice) -> Problem | None:
    """Checks the marks of a ballot. Returns (reason, text) if the contest does not accept them."""
    wanted = KIND_OF_METHOD.get(contest.method)
    if choice.kind not in (wanted, "x"):
        has, need = KIND_NAMES[choice.kind], KIND_NAMES[wanted or "x"]
        return "bad_ballot", f"the ballot is of kind {has}, the contest takes {need} ballots"
    return _CHOICE_PROBLEMS[choice.kind](contest, choice)


def _not_tallied_problem(contest: m.Contest, choice: m.Choice) -> Problem | None:
    if len(choice.marks) == 1 and len(choice.marks[0]) == 1 and choice.marks[0][0] in NOT_TALLIED:
        return None
    return "bad_ballot", f"a ballot of kind x needs one mark, one of {', '.join(NOT_TALLIED)}"


def _ranked_problem(contest: m.Contest, choice: m.Choice) -> Problem | None:
    most = contest.max_ranks or RANKS_MAX
    if len(choice.marks) > most:
        return "bad_ballot", f"{len(choice.marks)} ranks, at most {most} allowed"
    ids = {candidate.id for candidate in contest.candidates}
    for rank, cell in enumerate(choice.marks, start=1):
        if len(cell) > len(ids) + 1:
            return "bad_ballot", f"rank {rank} has {len(cell)} marks for {len(ids)} candidates"
        known = ids | {m.UNKNOWN_CANDIDATE} if len(cell) > 1 else ids
        if problem := _unknown_candidate(known, cell, f" at rank {rank}"):
            return problem
    return None


def _set_problem(contest: m.Contest, choice: m.Choice) -> Problem | None:
    if len(choice.marks) != 1:
        return "bad_ballot", f"{len(choice.marks)} lists of candidates, expected one"
    chosen = choice.marks[0]
    ids = {candidate.id for candidate in contest.candidates}
    most = contest.choices_limit
    if len(chosen) > most:
        return "bad_ballot", f"{len(chosen)} choices, at most {most} allowed"
    if len(set(chosen)) < len(chosen):
        return "bad_ballot", "a candidate was chosen twice"
    return _unknown_candidate(ids, chosen, "")


def _score_problem(contest: m.Contest, choice: m.Choice) -> Problem | None:
    best = contest.rules.max_score or m.SCORE_MAX
    if len(choice.marks) > best:
        return "bad_ballot", f"{len(choice.marks)} different scores, at most {best} allowed"
    scored = tuple(c for cell in choice.marks for c in cell)
    if len(set(scored)) < len(scored):
        return "bad_ballot", "a candidate has two scores"
    return _unknown_candidate({candidate.id for candidate in contest.candidates}, scored, "")


def _unknown_candidate(ids: set[str], marks: tuple[str, ...], where: str) -> Problem | None:
    for mark in marks:
        if mark not in ids:
            return "unknown_candidate", f"unknown candidate {mark[:NAME_CHARS_MAX]!r}{where}"
    return None


_CHOICE_PROBLEMS: dict[m.BallotKind, Callable[[m.Contest, m.Choice], Problem | None]] = {
    "r": _ranked_problem,
    "a": _set_problem,
    "v": _set_problem,
    "s": _score_problem,
    "x": _not_tallied_problem,
}
