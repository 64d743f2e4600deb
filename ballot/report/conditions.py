"""Describes a vote's quorum, majority, seats and tie rule, in one sentence each.

The same sentences stand where officers seal a vote, where members vote, and beside the result. They
are in the language of the reader.
"""

from __future__ import annotations

import re
from decimal import Decimal

from msgspec.structs import replace

from ballot.election import majorities
from ballot.election.counting.vacancies import vacancy_options
from ballot.election.edition import is_default_option
from ballot.election.messages import Contest, Definition
from ballot.election.method_rules import is_read
from ballot.election.quorum import quorum_number, ratio, share, without_words
from ballot.i18n.language import current, later, say, say_count
from ballot.report.names import candidate_names

BY_LOT = later("Ties are decided by drawing lots.")
BY_OFFICERS = later("Ties are decided by the officers of the vote.")
TIE_DECIDED = later("If yes and no are tied, the officers decide.")
FEWER_VOTES = later(
    "A candidate with fewer votes than “{name}” is not elected, even if seats remain vacant."
)
LESS_PREFERRED = later(
    "A candidate who loses to “{name}” head to head is not elected, even if seats remain vacant."
)
FRESH_COPY = later(
    "Each seat that “{name}” wins remains vacant. Its surplus passes to a new copy of it, so it "
    "can win several seats."
)
MAJORITIES = {
    (False, False, False): later("{part} of votes"),
    (False, False, True): later("{part} of members"),
    (False, True, False): later("{part} of all votes"),
    (False, True, True): later("{part} of all members"),
    (True, False, False): later("more than {part} of votes"),
    (True, False, True): later("more than {part} of members"),
    (True, True, False): later("more than {part} of all votes"),
    (True, True, True): later("more than {part} of all members"),
}
"""A majority, by whether it is more than its part, is one of all, and counts members."""
TIES = {
    "motion": later("If yes and no are tied, the motion is rejected."),
    "star": later(
        "Ties are decided by voter preferences, then total scores, then the number of top scores, "
        "and finally by drawing lots."
    ),
}
"""What equal votes mean, for methods with a rule of their own."""
TIES_IN_ROUNDS = {
    "lot": BY_LOT,
    "most-recent-difference-then-lot": later(
        "Ties are decided by the most recent round in which the votes differed, or otherwise by "
        "drawing lots."
    ),
}
"""The same for `Rules.tie`, which only methods with rounds read."""


def conditions(definition: Definition, eligible: int | None = None) -> tuple[str, ...]:
    """Returns a sentence each for the quorum, the majority, the seats and ties, as plain text.

    With the number of people who may vote (`eligible`), a quorum in percent is also a number.
    """
    contest = definition.contest
    if contest.method == "motion" and (
        definition.by_share or contest.rules.majorities or contest.rules.quorums
    ):
        rules = contest.rules.majorities or ("more than 1/2 of votes",)
        needed = current().listing(map(majority_text, rules))
        quorums = map(quorum_text, contest.rules.quorums or ())
        said = [say("Quorum: {quorum}.", quorum=each) for each in quorums]
        carried = say("Carried if “yes” receives {majority}.", majority=needed)
        return (*said, " ".join((carried, *_casting_vote(contest))))
    if contest.method == "motion":
        return (*_quorum(definition, eligible), *_simple_majority(contest))
    over_default = _over_default_option(definition, eligible)
    return (*_min_turnout(contest), *over_default, *_seats(contest), _ties(contest))


def _min_turnout(contest: Contest) -> tuple[str, ...]:
    rule = contest.rules.min_turnout
    return (say("Quorum: {quorum}.", quorum=quorum_text(rule)),) if rule else ()


def _casting_vote(contest: Contest) -> tuple[str, ...]:
    """Returns when officers decide a motion with `majorities` or `quorums`, if they ever do."""
    needed = map(majorities.majority, contest.rules.majorities or ())
    strict = [rule for rule in needed if not rule.is_simple]
    # In a tie, "yes" has at most one half of anything.
    if contest.rules.tie != "officers" or not all(rule.has(1, 2) for rule in strict):
        return ()
    if not strict:
        return (say(TIE_DECIDED),)
    text = later("The officers decide a tie only if “yes” receives {majority}.")
    return (say(text, majority=current().listing(map(_majority, strict))),)


def _simple_majority(contest: Contest) -> tuple[str, ...]:
    """Returns what a motion needs, and what equal votes mean: a larger share leaves no doubt."""
    threshold = contest.rules.threshold or "1/2"
    part, whole = share(threshold)
    if part == whole:
        return (say("Carried if all of the yes and no votes are yes."),)
    if part * 2 > whole:
        text = later("Carried if at least {part} of the yes and no votes are yes.")
        return (say(text, part=part_text(threshold)),)
    by_officers = contest.rules.tie == "officers"
    return (
        say("Carried if more than half of the yes and no votes are yes."),
        say(TIE_DECIDED) if by_officers else say(TIES["motion"]),
    )


def majority_text(rule: str) -> str:
    """Returns a rule of `Rules.majorities` as people read it."""
    return _majority(majorities.majority(rule))


def _majority(rule: majorities.Majority) -> str:
    return say(MAJORITIES[rule.is_more, rule.of_all, rule.of_members], part=part_text(rule.written))


def quorum_text(rule: str) -> str:
    """Returns a rule of `Rules.quorums` as people read it. A part is always one of all."""
    needed, of_members = majorities.quorum(rule)
    if not isinstance(needed, int):
        return _majority(replace(needed, of_all=True))
    if of_members:
        return say_count(needed, "{n} member", "{n} members")
    return say_count(needed, "{n} vote", "{n} votes")


def rules_without_effect(contest: Contest) -> tuple[str, ...]:
    """Returns a sentence for each quorum or majority that the method of a contest does not read."""
    rules = contest.rules
    found = []
    if rules.quorum and not is_read(contest, "quorum"):
        text = later(
            "The quorum of {value} has no effect, because this voting method does not use one."
        )
        found.append(say(text, value=rules.quorum))
    for rule, value in (("majority", rules.majority), ("threshold", rules.threshold)):
        if value and not is_read(contest, rule):
            text = later(
                "The majority of {value} has no effect, because this voting method does not use "
                "one."
            )
            found.append(say(text, value=value))
    return tuple(found)


def part_text(rule: object) -> str:
    """Returns the share of a rule, such as "25,5 %" in Polish."""
    text = without_words(str(rule)).replace(" %", "\N{NO-BREAK SPACE}%")
    return re.sub(r"\d+\.\d+", lambda found: current().number(Decimal(found[0])), text)


def _quorum(definition: Definition, eligible: int | None) -> tuple[str, ...]:
    """Returns how many ballots a motion needs."""
    rule = definition.contest.rules.quorum
    if not rule:
        return ()
    needed, text = quorum_number(rule, eligible), part_text(rule)
    if needed is not None:
        why = _why(definition, eligible)
        return (
            say_count(needed, "Quorum: {n} ballot{why}.", "Quorum: {n} ballots{why}.", why=why),
        )
    if "sqrt" in text:
        return (say("Quorum: {number} ballots.", number=text),)
    if definition.has_codes:
        return (say("Quorum: {part} of all members must vote.", part=text),)
    return (say("Quorum: {part} of all voters must vote.", part=text),)


def _why(definition: Definition, eligible: int | None) -> str:
    """Returns how a quorum follows from the number of people: " (25% of 20 members)"."""
    rule = definition.contest.rules.quorum
    if not rule or eligible is None or quorum_number(rule, None) is not None:
        return ""
    text = part_text(rule)
    if "sqrt" in text:
        who = say_count(eligible, "{rule}, with {n} member", "{rule}, with {n} members", rule=text)
    elif definition.has_codes:
        who = say_count(eligible, "{part} of {n} member", "{part} of {n} members", part=text)
    else:
        who = say_count(eligible, "{part} of {n} voter", "{part} of {n} voters", part=text)
    return f" ({who})"


def _over_default_option(definition: Definition, eligible: int | None) -> tuple[str, ...]:
    """Returns what a winner needs against the default option, which only Schulze has."""
    rules = definition.contest.rules
    if definition.contest.method != "schulze" or not rules.default_option:
        return ()
    default = candidate_names(definition.contest)[rules.default_option].short
    more, less = ratio(rules.majority or "1:1")
    beats = later("Majority: a winner must beat {name}.")
    if more > less:
        beats = later("Majority: a winner must beat {name} by at least {more} to {less}.")
    majority = say(beats, name=default, more=more, less=less)
    if not rules.quorum:
        return (majority,)
    needed, text = quorum_number(rules.quorum, eligible), part_text(rules.quorum)
    if needed is not None:
        quorum = say_count(
            needed,
            "Quorum: {n} ballot{why} must prefer a winner to {name}.",
            "Quorum: {n} ballots{why} must prefer a winner to {name}.",
            name=default,
            why=_why(definition, eligible),
        )
        return (quorum, majority)
    if "sqrt" in text:
        quorum = later("Quorum: {number} ballots must prefer a winner to {name}.")
    elif definition.has_codes:
        quorum = later("Quorum: {part} of all members must prefer a winner to {name}.")
    else:
        quorum = later("Quorum: {part} of all voters must prefer a winner to {name}.")
    return (say(quorum, number=text, part=text, name=default), majority)


def _seats(contest: Contest) -> tuple[str, ...]:
    """Returns how many can win, and what "none of the above" means if there are several seats."""
    options = [each.id for each in contest.candidates if each.none_of_the_above]
    candidates = len(contest.candidates) - len(options)
    if contest.seats == 1:
        return (_can_win(1, candidates),)
    if contest.rules.vacant_seats:
        return (_can_win(contest.seats, candidates), *vacancy_sentences(contest))

    rivals = [id for id in options if not is_default_option(contest, id)]
    text = later("“{name}” counts as a candidate. If it wins a seat, that seat remains vacant.")
    names = candidate_names(contest) if rivals else {}
    explained = [say(text, name=names[id].short) for id in rivals]
    return (_can_win(contest.seats, candidates + len(rivals)), *explained)


def vacancy_sentences(contest: Contest) -> list[str]:
    """Returns for each option of the rule `vacant_seats` how it leaves seats vacant."""
    text = FEWER_VOTES
    if contest.method in ("schulze", "star"):
        text = LESS_PREFERRED
    elif contest.method.startswith("stv"):
        text = FRESH_COPY
    options = [id for id in vacancy_options(contest) if not is_default_option(contest, id)]
    return [say(text, name=candidate_names(contest)[id].short) for id in options]


def _can_win(seats: int, candidates: int) -> str:
    if seats > candidates:
        return say_count(
            candidates,
            "{n} of {n} can win, and there are {seats} seats.",
            "{n} of {n} can win, and there are {seats} seats.",
            seats=seats,
        )
    return say_count(
        seats,
        "{n} of the {candidates} candidates can win.",
        "{n} of the {candidates} candidates can win.",
        candidates=candidates,
    )


def _ties(contest: Contest) -> str:
    if contest.method == "irv" or contest.method.startswith("stv"):
        return say(TIES_IN_ROUNDS[contest.rules.tie])
    by_officers = contest.rules.tie == "officers"
    return say(BY_OFFICERS if by_officers else TIES.get(contest.method, BY_LOT))
