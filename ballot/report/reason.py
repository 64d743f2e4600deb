"""The first sentence of a result: who has won, and the reason where the votes do not show it."""

from __future__ import annotations

from ballot.election.counting.motion import corrected
from ballot.election.counting.result import Result, Tie, TieRuleUsed, Undecided
from ballot.election.counting.vacancies import vacancy_options
from ballot.election.messages import Definition
from ballot.election.quorum import quorum_number, ratio
from ballot.election.validation import motion_answers
from ballot.i18n.language import later, say, say_count
from ballot.i18n.numbers import number
from ballot.report.conditions import part_text, quorum_text
from ballot.report.names import candidate_names
from ballot.report.notes import missed_rules
from ballot.report.rounds import lacks_quorum, seats_won
from ballot.report.sentences import Status, elected, headline, motion_threshold, people
from ballot.report.shares import hides_totals

DECIDED_BY: dict[TieRuleUsed, str] = {
    "lot": later("lots were drawn between {names}"),
    "most-recent-difference": later("an earlier round broke the tie between {names}"),
    "head-to-head": later("a head-to-head comparison broke the tie between {names}"),
    "match-ups": later("head-to-head comparisons broke the tie between {names}"),
    "score": later("total scores broke the tie between {names}"),
    "best-scores": later("the number of top scores broke the tie between {names}"),
    "officers": later("the officers broke the tie between {names}"),
}
"""What has decided a tie, by `Tie.by`."""


def headline_with_reason(
    definition: Definition, result: Result, status: Status, eligible: int | None = None
) -> str:
    """Returns who has won, and why: "Ann and Bo win; the lot decided between Bo and Cy".

    `eligible` is the number of people who could vote, if it is known. If the signed result is
    wrong, this is the correct one, and says so: see `correction`.
    """
    if right := corrected(definition, result):
        return say("{text} (corrected result)", text=_headline(definition, right, status, eligible))
    return _headline(definition, result, status, eligible)


def correction(definition: Definition, result: Result, status: Status, eligible: int | None) -> str:
    """Returns why the headline differs from the signed result, or nothing if it does not."""
    right = corrected(definition, result)
    if right is None:
        return ""
    why = say(
        "This vote was sealed with an older counting rule that handles ties incorrectly. The "
        "result shown here is the correct one, and differs from the signed result."
    )
    signed = _headline(definition, result, status, eligible)
    if signed == _headline(definition, right, status, eligible):  # it has both answers as winners
        return why
    return why + " " + say("The signed result reads: {text}.", text=signed)


def _headline(definition: Definition, result: Result, status: Status, eligible: int | None) -> str:
    if lacks_quorum(result):
        return say("Nobody is elected: {why}", why=_no_quorum(result))
    text = headline(definition, result.winners, status)
    if hides_totals(definition, result):
        vacant = _empty_seats(definition, result) if result.vacant and result.winners else ""
        return f"{text}; {vacant}" if vacant else text
    seated = elected(definition, result.winners)
    if result.undecided:
        tie = _undecided(definition, result.undecided, status)
        said = f"{text}; {tie}" if seated else say("A tie: {why}", why=tie)
        vacant = _empty_seats(definition, result) if result.vacant else ""
        return f"{said}; {vacant}" if vacant else said
    if definition.contest.method == "motion":
        rules = definition.contest.rules
        if rules.majorities or rules.quorums or definition.by_share:
            reason = next(iter(missed_rules(result).values()), "")
            if result.ties and not reason:
                reason = _against_votes(definition, result)
        elif not result.winners:
            return say("Not decided: {why}", why=_not_decided(definition, result, eligible))
        else:
            reason = _against_votes(definition, result)
        return say("{text}: {more}", text=text, more=reason) if reason else text
    if not result.winners:
        return text
    why = reasons(definition, result, eligible)
    if not seated and _kept_out(definition, result, eligible):
        return say("Nobody is elected: {why}", why=why[0])
    return "; ".join((text, *why))


def _no_quorum(result: Result) -> str:
    if result.quorum_check == "unknown":
        return say("the quorum cannot be checked without knowing who could vote")
    quorum = quorum_text(result.rules.min_turnout or "")
    return say("the quorum of {quorum} was not reached", quorum=quorum)


def _undecided(definition: Definition, tie: Undecided, status: Status) -> str:
    """Returns who has equal votes, and what that means."""
    if status != "certified":
        text = later("{names} have the same number of votes, so the officers will decide")
    elif definition.contest.method == "motion":
        text = later("{names} have the same number of votes, so there is no decision")
    elif tie.seats == 1:
        text = later("{names} have the same number of votes, so the seat remains vacant")
    else:
        text = later("{names} have the same number of votes, so these seats remain vacant")
    return say(text, names=people(tie.candidates, candidate_names(definition.contest)))


def reasons(definition: Definition, result: Result, eligible: int | None = None) -> list[str]:
    """Returns what else than votes has decided an election: a rule, a lot, or empty seats."""
    clauses = (
        _kept_out(definition, result, eligible),
        _tie(definition, result),
        _empty_seats(definition, result),
    )
    return [clause for clause in clauses if clause]


def _not_decided(definition: Definition, result: Result, eligible: int | None) -> str:
    rule, voted = definition.contest.rules.quorum, result.ballots
    needed = quorum_number(rule, eligible) if rule else 0
    if needed is None and _yes_and_no(definition, result) != (0, 0):
        quorum = part_text(rule)
    elif needed is not None and voted < needed:
        quorum = number(needed)
    else:
        return say("nobody voted yes or no")
    if eligible is None:
        return say_count(
            voted,
            "{n} has voted, but the quorum is {quorum}",
            "{n} have voted, but the quorum is {quorum}",
            quorum=quorum,
        )
    return say_count(
        voted,
        "{n} of {eligible} has voted, but the quorum is {quorum}",
        "{n} of {eligible} have voted, but the quorum is {quorum}",
        eligible=eligible,
        quorum=quorum,
    )


def _against_votes(definition: Definition, result: Result) -> str:
    """Returns what else than more votes has decided a motion, or nothing."""
    yes, no = _yes_and_no(definition, result)
    needed = motion_threshold(definition, result).votes
    if yes == no:
        if result.ties:
            return say_count(
                yes,
                "the officers broke a tie, with {n} vote each",
                "the officers broke a tie, with {n} votes each",
            )
        return say_count(yes, "a tie, with {n} vote each", "a tie, with {n} votes each")
    if no < yes < needed:
        return say(
            "{yes} of {cast} voted yes, but {needed} were needed",
            yes=yes,
            cast=yes + no,
            needed=needed,
        )
    return ""


def _yes_and_no(definition: Definition, result: Result) -> tuple[int, int]:
    answers, tally = motion_answers(definition.contest), result.tally or {}
    return tally[answers["yes"]], tally[answers["no"]]


def _tie(definition: Definition, result: Result) -> str:
    """Returns what decided between candidates with equal votes, if others could have won."""
    ties = [tie for tie in result.ties if _matters(tie, result)]
    if not ties:
        return ""
    tie = next((tie for tie in reversed(ties) if tie.by == "lot"), ties[-1])
    who = people(tie.candidates, candidate_names(definition.contest))
    decided = say(DECIDED_BY[tie.by], names=who)
    if {*tie.candidates} & {*seats_won(result)}:
        return decided
    return say("{text} in round {round}", text=decided, round=tie.round)


def _matters(tie: Tie, result: Result) -> bool:
    """Returns whether somebody else could have won if the tie had been decided otherwise.

    A lot between the last candidates changes nothing if all of them together have fewer votes than
    the next one: they are out one after the other.
    """
    if tie.outcome == "transferred":
        return False
    winners = {*seats_won(result)}
    if {*tie.candidates} & winners:
        return not {*tie.candidates} <= winners
    if tie.by != "lot" or result.method == "star" or not result.rounds:
        return tie.by == "lot"
    tally = result.rounds[tie.round - 1].tally
    votes = tally[tie.candidates[0]]
    last = sum(each for each in tally.values() if each <= votes)
    return last >= min((each for each in tally.values() if each > votes), default=0)


def _kept_out(definition: Definition, result: Result, eligible: int | None) -> str:
    """Returns who is preferred to the last winner, but has missed the quorum or the majority.

    Only Schulze has them: against the default option. Those who miss them are last in the order.
    """
    rules, pairwise, order = definition.contest.rules, result.pairwise, result.order
    default = rules.default_option
    if not default or pairwise is None or default not in order:
        return ""
    last, options = result.winners[-1], vacancy_options(definition.contest)
    missed = [
        c
        for c in order[order.index(default) + 1 :]
        if pairwise[c][default] > pairwise[default][c] and pairwise[c][last] > pairwise[last][c]
        if all(pairwise[c][option] >= pairwise[option][c] for option in options)
    ]
    if not missed:
        return ""
    who = max(missed, key=lambda c: pairwise[c][default])
    names = candidate_names(definition.contest)
    over, under = pairwise[who][default], pairwise[default][who]
    more, less = ratio(rules.majority or "1:1")
    name, rival = names[who].short, names[default].short
    needed = None
    text = later("{name} needed {needed} votes over {rival}, but got {over}")
    if over * less < under * more:
        text = later("{name} needed {more} to {less} against {rival}, but got {over} to {under}")
    elif (needed := quorum_number(rules.quorum or 0, eligible)) is None:
        text = later("{name} missed the quorum against {rival}, with {over} to {under}")
    return say(
        text,
        name=name,
        rival=rival,
        needed=needed,
        more=more,
        less=less,
        over=over,
        under=under,
    )


def _empty_seats(definition: Definition, result: Result) -> str:
    seats = definition.contest.seats
    seated = elected(definition, result.winners)
    options = [id for id in result.winners if id not in seated]
    empty = seats - len(seated) - (result.undecided.seats if result.undecided else 0)
    if empty < 1 or (options and not seated):  # the headline says that nobody is elected
        return ""

    vacant = say_count(
        empty,
        "{n} of {seats} seats remains vacant",
        "{n} of {seats} seats remain vacant",
        seats=seats,
    )
    if not options:
        return vacant
    names = people(options, candidate_names(definition.contest))
    return say("{text}, as voters also chose “{names}”", text=vacant, names=names)
