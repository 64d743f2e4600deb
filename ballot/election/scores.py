"""Ballots with scores, and the `Choice` in which they are stored."""

from __future__ import annotations

from typing import TypeAlias

from ballot.election.messages import SCORE_MAX, Choice, Contest

Scores: TypeAlias = dict[str, int]
"""The scores of one ballot. Candidates without a score have 0."""


def scores_to_choice(scores: Scores, contest: Contest) -> Choice:
    """Returns a ballot with these scores. Raises ValueError if one is not possible."""
    best = contest.rules.max_score or SCORE_MAX
    for candidate, score in scores.items():
        if not 0 <= score <= best:
            raise ValueError(f"the score of {candidate!r} is {score}, expected 0 to {best}")
    lowest = min((score for score in scores.values() if score), default=best + 1)
    return Choice(
        "s",
        tuple(
            tuple(sorted(c for c in scores if scores[c] == score))
            for score in range(best, lowest - 1, -1)
        ),
    )


def choice_to_scores(choice: Choice, contest: Contest) -> Scores:
    """Returns the scores of a ballot."""
    best = contest.rules.max_score or SCORE_MAX
    return {c: best - i for i, cell in enumerate(choice.marks) for c in cell}
