"""The page of a vote with several questions: the turnout, and each outcome with its bars."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

import msgspec
from litestar.exceptions import HTTPException

from ballot.i18n.language import say
from ballot.i18n.numbers import percent
from ballot.report.bars import Bars
from ballot.report.html import Site
from ballot.report.names import candidate_names
from ballot.report.sentences import WINNERS_MAX, elected, people
from ballot.report.stages import STAGES
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.base.fresh import page_timeout
from ballot.web.public import TEMPLATES
from ballot.web.public.election_pages import Listed, list_description
from ballot.web.results.counts import Counts, Overview

WINNERS_IN_SENTENCE_MAX = 3
"""More winners than this become a list."""


class Card(msgspec.Struct, frozen=True):
    """A question on the page. `winners` has the names that are too many for the `headline`.

    `is_waiting`: something is missing that will come soon, so the page asks again.
    """

    row: Listed
    headline: str
    winners: tuple[str, ...]
    turnout: str
    bars: Bars | None
    is_waiting: bool

    @property
    def is_final(self) -> bool:
        """Whether the officers have declared its result final."""
        return self.row.stage is STAGES["final"]


async def question_cards(
    counts: Counts, questions: Sequence[KnownElection], rows: Sequence[Listed]
) -> list[Card]:
    """Returns a card for each question. `rows` are the same questions as a list shows them."""
    pairs = zip(questions, rows, strict=True)
    return await asyncio.gather(*(_card(counts, known, row) for known, row in pairs))


async def _card(counts: Counts, known: KnownElection, row: Listed) -> Card:
    if not row.won:
        is_waiting = row.stage.passes and row.stage.group == "Results"
        return Card(row, "", (), row.turnout, None, is_waiting or bool(row.placeholder))

    headline, winners = _with_list(known, row.won, counts.winners(known) or ())
    overview = None
    with suppress(HTTPException, TimeoutError):  # the outcome must not wait for its bars
        async with page_timeout():
            overview = await counts.overview(known)
    if overview is None or not known.has_result:  # it may have been declared void meanwhile
        return Card(row, headline, winners, row.turnout, None, is_waiting=True)
    turnout = _turnout(overview) or row.turnout
    return Card(row, headline, winners, turnout, overview.bars, is_waiting=False)


def _with_list(
    known: KnownElection, headline: str, winners: Sequence[str]
) -> tuple[str, tuple[str, ...]]:
    """Moves many winners from a headline to a list. Reasons, such as ties, stay in place."""
    winners = elected(known.present, winners)
    if len(winners) <= WINNERS_IN_SENTENCE_MAX:
        return headline, ()
    names = candidate_names(known.present.contest)
    named, counted = people(winners, names, most=WINNERS_MAX), people(winners, names, most=0)
    return headline.replace(named, counted, 1), tuple(names[id].full for id in winners)


def _turnout(overview: Overview) -> str:
    if overview.eligible is None:
        return ""
    return say(
        "Turnout: {ballots} of {eligible} ({percent}).",
        ballots=overview.ballots,
        eligible=overview.eligible,
        percent=percent(overview.ballots, overview.eligible),
    )


def vote_page(
    site: Site,
    cards: Sequence[Card],
    *,
    title: str,
    time: str,
    problem: str,
    warnings: Sequence[str],
    download: str,
) -> str:
    """Returns the page. A status or turnout that all questions share stands once, at the top.

    `problem` says why questions may be missing. `download` is the address of a vote.zip.
    """
    return TEMPLATES.fill(
        "whole_vote.html",
        site=site,
        title=title,
        description=list_description([card.row for card in cards]),
        cards=cards,
        same_status=len({card.row.stage.status for card in cards}) == 1,
        same_turnout=len({card.turnout for card in cards}) == 1,
        time=time,
        problem=problem,
        warnings=warnings,
        download=download,
    )
