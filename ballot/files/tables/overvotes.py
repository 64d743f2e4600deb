"""Ballots with too many marks, which `ballot count` and a site treat differently by default."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from ballot.election.messages import Contest
from ballot.election.validation import KIND_OF_METHOD
from ballot.files.tables.questions import Doubt, answer


def overvote_values(method: str) -> tuple[str, ...]:
    """Returns the values of `--read overvote=` that apply to a method."""
    if method == "plurality":
        return "first-choices", "not-counted"
    if method == "schulze":
        return "equal", "exhaust", "skip"
    return ("exhaust", "skip") if KIND_OF_METHOD[method] == "r" else ()


def with_overvote(contest: Contest, value: str | None) -> Contest:
    """Returns a contest with this rule for several candidates at one rank, if it has ranks."""
    if value not in ("skip", "exhaust") or value not in overvote_values(contest.method):
        return contest
    return replace(contest, rules=replace(contest.rules, overvote=value, ties_allowed=UNSET))


def about_shared_ranks(contest: Contest) -> Doubt:
    """Returns the question about ballots with several candidates at one rank."""
    default = answer("the ballot ends at that rank", "overvote=exhaust")
    if contest.rules.ties_allowed:
        default = answer("these candidates are equal", "overvote=equal")
    site = answer("that rank is skipped, as on a voting site", "overvote=skip")
    question = "How should a ballot count that gives the same rank to several candidates?"
    return Doubt(question, (default, site), has_default=True)


ABOUT_EXTRA_CHOICES = Doubt(
    "How should a ballot count that has more choices than there are seats?",
    (
        answer("its first choices count", "overvote=first-choices"),
        answer("it is invalid, as on a voting site", "overvote=not-counted"),
    ),
    has_default=True,
)
