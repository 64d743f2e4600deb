"""The minutes of a vote: results, rules and history of all questions, as one HTML file."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ballot.election.counting.motion import corrected
from ballot.election.counting.result import Result
from ballot.election.messages import Definition
from ballot.report import sentences
from ballot.report.history import Line
from ballot.report.html import TEMPLATES
from ballot.report.names import candidate_names, with_usual_answers
from ballot.report.notes import note_texts
from ballot.report.reason import correction, headline_with_reason
from ballot.report.rounds import continuing, readable
from ballot.report.shares import hides_totals, in_votes, members_sentence
from ballot.report.tables import Table, pairwise_table, round_tables, tally_table


class MinutesQuestion(msgspec.Struct, frozen=True):
    """A question in the minutes, with its result as text and tables."""

    title: str
    headline: str
    outcome: str
    ballots: str
    tables: Sequence[Table]
    ties: Sequence[str]
    rules: Sequence[str]
    definition: str
    about: str = ""
    correction: str = ""


def question(
    definition: Definition,
    counted: Result,
    status: sentences.Status,
    eligible: int | None = None,
    about: str = "",
) -> MinutesQuestion:
    """Returns what the minutes say of a question.

    `eligible` is the number who could vote, and `about` the text that they read below the question.
    """
    definition = with_usual_answers(definition)
    signed = continuing(in_votes(definition, counted))
    result = readable(corrected(definition, signed) or signed)
    names = candidate_names(definition.contest)
    votes = None if result.method == "motion" or not result.tally else tally_table(result, names)
    others = (votes, pairwise_table(result, names))
    return MinutesQuestion(
        title=definition.title,
        headline=headline_with_reason(definition, signed, status, eligible),
        correction=correction(definition, signed, status, eligible),
        outcome=sentences.outcome(definition, result),
        ballots=members_sentence(result.ballots, eligible)
        if hides_totals(definition, result)
        else sentences.ballots_sentence(result, eligible),
        tables=(*round_tables(result, names), *filter(None, others)),
        ties=sentences.tie_sentences(definition, result),
        rules=(*sentences.rule_sentences(definition, eligible), *note_texts(result)),
        definition=result.definition,
        about=about,
    )


def minutes(
    title: str,
    questions: Sequence[MinutesQuestion],
    history: Sequence[Line],
    *,
    eligible: str = "",
    unsent: Sequence[str] = (),
    proxies: Sequence[str] = (),
    about: str = "",
    voters: Sequence[str] = (),
) -> str:
    """Returns the HTML document, which needs no other file.

    `eligible` says who could vote, `unsent` how many had no invitation, and `proxies` who has voted
    for others. `about` is the text about all questions. `voters` are the names of those who took
    part, if officers ask for them.
    """
    return TEMPLATES.fill(
        "minutes.html",
        title=title,
        questions=questions,
        history=history,
        eligible=eligible,
        unsent=unsent,
        proxies=proxies,
        about=about,
        voters=voters,
        has_invalid_ballot=any(line.invalidates_ballot for line in history),
    )
