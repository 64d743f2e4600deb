"""The rules for paper ballots with several marks that tellers have only added up.

Totals do not say which marks were on the same ballot. So they stay totals in the log, the count and
the export, and nothing turns them into ballots.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.phrases import Phrase, later
from ballot.election.validation import NOT_TALLIED

METHODS = ("plurality", "approval")
"""The methods whose winners depend only on each candidate's number of votes."""


def with_totals_rule(definition: m.Definition) -> m.Definition:
    """Returns a new question with the rule `paper_totals`, if that can have an effect."""
    contest = definition.contest
    if contest.method not in METHODS or contest.choices_limit == 1 or definition.by_share:
        return definition
    if any(each.id in NOT_TALLIED for each in contest.candidates):
        return definition  # a total for "Blank" would have two meanings
    return replace(definition, paper_totals=True)


def allows_totals(definition: m.Definition) -> bool:
    """Returns whether a question was sealed to accept totals."""
    return bool(definition.paper_totals) and definition.contest.method in METHODS


def totals_problem(definition: m.Definition, totals: m.Totals) -> str | None:
    """Returns why no set of valid ballots for these candidates has these totals, or None.

    The three bounds are also sufficient. Deal the votes to the ballots in turn, one candidate after
    another: no ballot gets a name twice, and their numbers of marks differ by at most one.
    """
    if not allows_totals(definition):
        return "this question does not accept totals; enter each ballot"
    contest = definition.contest
    names = {each.id: each.name for each in contest.candidates}
    votes = dict(totals.votes)
    if not votes.keys() <= names.keys():
        return "the totals include a candidate who is unknown or has withdrawn; enter them again"
    if [*totals.votes] != sorted(votes.items()) or min(votes.values(), default=0) < 1:
        return "totals must list each candidate who has votes once, sorted by id"
    leader = max(votes, key=votes.__getitem__)
    if votes[leader] > totals.ballots:
        text = later("{name} has more votes ({votes}) than there are valid ballots ({ballots})")
        return Phrase(text, name=names[leader], votes=votes[leader], ballots=totals.ballots)
    marks = sum(votes.values())
    most = totals.ballots * contest.choices_limit
    if marks > most:
        text = later(
            "the votes add up to {votes}, but the valid ballots ({ballots}) allow at most {most}"
        )
        return Phrase(text, votes=marks, ballots=totals.ballots, most=most)
    if marks < totals.ballots:
        text = later("there are fewer votes ({votes}) than valid ballots ({ballots})")
        return Phrase(text, votes=marks, ballots=totals.ballots)
    return None


def is_exact_without(totals: m.Totals, limit: int, gone: Collection[str]) -> bool:
    """Returns whether the totals show how many of their ballots are blank without some candidates.

    A ballot has at most `limit` marks. The votes of the other candidates are always known, but
    their percentages depend on the blank ballots.
    """
    left = [votes for id, votes in totals.votes if id not in gone]
    lost = [votes for id, votes in totals.votes if id in gone]
    fewest_blank = max(totals.ballots - sum(left), 0)
    # More blank ballots are possible if one more is. Each needs a lost mark, and the valid ballots
    # must have room for all other marks.
    blank = fewest_blank + 1
    valid = totals.ballots - blank
    marks_on_blank = min(sum(min(votes, blank) for votes in lost), blank * limit)
    marks_on_valid = sum(left) + sum(lost) - marks_on_blank
    return sum(lost) < blank or valid < max(left, default=0) or marks_on_valid > valid * limit
