"""The results of a closed vote on the officers' page, and the ties that they have to decide."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import msgspec

from ballot.election.counting.motion import corrected
from ballot.election.counting.result import Result
from ballot.election.messages import Definition
from ballot.election.paper_totals import allows_totals
from ballot.election.recount import offered
from ballot.i18n.language import say
from ballot.office.database import StoredVote
from ballot.report.names import candidate_names, question_titles, with_usual_answers
from ballot.report.reason import correction, headline_with_reason
from ballot.report.sentences import outcome, result_status
from ballot.report.stages import NO_RESULT
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.jobs import CountError
from ballot.web.results.counts import Counts


class OpenTie(msgspec.Struct, frozen=True):
    """A tie that officers decide. `candidates` are ids with names, of whom so many `seats` win.

    `winners` have won by an earlier decision, and `how` says why.
    """

    candidates: tuple[tuple[str, str], ...]
    seats: int
    winners: tuple[str, ...] = ()
    how: str = ""


class QuestionResult(msgspec.Struct, frozen=True):
    """The first sentences of a question's public page.

    `title` is empty if it would only repeat that of the vote. `problem` says why there is no
    result, or why it differs from the signed one.
    """

    key: str
    title: str
    headline: str = ""
    outcome: str = ""
    problem: str = ""
    ties: tuple[OpenTie, ...] = ()
    is_motion: bool = False
    warning: str = ""
    has_recount: bool = False

    @property
    def has_open_tie(self) -> bool:
        """Whether officers have yet to decide a tie."""
        return any(not tie.winners for tie in self.ties)

    @property
    def needs_attention(self) -> bool:
        """Whether something comes before declaring the result final."""
        return bool(self.problem) or self.has_open_tie


async def vote_results(
    reader: ClusterReader, counts: Counts, vote: StoredVote
) -> list[QuestionResult]:
    """Returns the result of each question. A count that fails does not hide the others."""

    async def of_question(key: str, title: str) -> QuestionResult:
        if len(vote.sealed) == 1 and vote.sealed[key].title == vote.paper.title:
            title = ""
        known = reader.election(key)
        if known is None or not known.has_result:
            return QuestionResult(key, title, problem=say(NO_RESULT))
        try:
            counted = await counts.result(known)
        except CountError as error:
            return QuestionResult(key, title, problem=say(error.detail))
        definition = with_usual_answers(known.present)
        signed = counted.result
        result = corrected(definition, signed) or signed
        status = result_status(known.stats.status)
        totals = counted.totals if allows_totals(known.sealed) else None
        return QuestionResult(
            key,
            title,
            headline=headline_with_reason(definition, signed, status, counted.eligible),
            problem=correction(definition, signed, status, counted.eligible),
            outcome=outcome(definition, result),
            ties=tuple(_ties(definition, result)) if status == "closed" else (),
            is_motion=definition.contest.method == "motion",
            warning=counts.warning(known),
            has_recount=any(offered(known.sealed, known.stats.candidates, totals)),
        )

    titles = question_titles(vote.sealed)
    return await asyncio.gather(*(of_question(key, title) for key, title in titles.items()))


def _ties(definition: Definition, result: Result) -> Iterator[OpenTie]:
    """Yields the ties that officers can decide, or decide again."""
    names = candidate_names(definition.contest)
    if undecided := result.undecided:
        yield OpenTie(tuple((id, names[id].full) for id in undecided.candidates), undecided.seats)
    for tie in result.ties:
        if tie.by == "officers":
            rows = tuple((id, names[id].full) for id in tie.candidates)
            yield OpenTie(rows, len(tie.chosen), tie.chosen, how=tie.how or "")
