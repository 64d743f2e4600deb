"""The page of a result: one HTML document that needs no other file, no server and no JavaScript."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from functools import lru_cache
from itertools import groupby
from typing import TYPE_CHECKING, Any

import msgspec

from ballot.election.counting.motion import corrected
from ballot.election.counting.result import Result
from ballot.election.messages import Definition
from ballot.i18n.language import Language, current, later, say, say_count
from ballot.installation import Installation, current_installation
from ballot.report import sentences
from ballot.report.bars import BARS_MAX, bars
from ballot.report.conditions import conditions
from ballot.report.history import Line
from ballot.report.html import TEMPLATES, Site, Templates, safe
from ballot.report.names import candidate_names, visible, with_usual_answers
from ballot.report.notes import note_texts
from ballot.report.reason import correction, headline_with_reason
from ballot.report.rounds import continuing, is_bloc_star, readable
from ballot.report.sankey import COLUMNS_MAX, NARROW, WIDE, diagram, sankey
from ballot.report.shares import ONLY_OFFICERS, hides_totals, in_votes, members_sentence
from ballot.report.stages import STAGES
from ballot.report.tables import (
    pairwise_table,
    precinct_table,
    round_tables,
    summary_table,
    tally_table,
)
from ballot.report.trial import Trial, time_line, trial_headline, trial_sentence

if TYPE_CHECKING:
    from markupsafe import Markup

FOLDED_MIN = 4
"""Fewer rounds than this in a row are not folded."""

PARTS_KEPT_MAX = 100
"""Parts of pages that stay the same for most readers."""

CELLS_MAX = 20_000
"""A page with downloads leaves out the tables of all rounds if they have more figures."""


class SiteCount(msgspec.Struct, frozen=True):
    """The count of one community, made from its own copy of the ballots.

    `counted_at` and `hash` are short texts such as "21:14" and "7f3a 9c21". `differs` says what
    differs from the result on the page; it is empty if the results are equal. `missing` says why
    there is no count. `unsigned`: this community alone does not sign its counts.
    """

    name: str
    counted_at: str = ""
    hash: str = ""
    differs: str = ""
    missing: str = ""
    unsigned: bool = False


class Link(msgspec.Struct, frozen=True):
    """A link to a download, with a few words about it."""

    text: str
    url: str
    detail: str = ""


class Step(msgspec.Struct, frozen=True):
    """A round in words, or several with a `summary` of what happened in them."""

    rounds: tuple[tuple[int, str], ...]
    summary: str = ""


class ResultPage(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that the page shows. `precincts` has the votes of each precinct by candidate.

    `source` says which copy of the ballots was counted. `closed` is the end of voting in
    milliseconds since 1970, or 0. `eligible` is the number of people who could vote, if known. The
    page of a demo begins with its `trial`.
    """

    definition: Definition
    result: Result
    status: sentences.Status
    sites: tuple[SiteCount, ...] = ()
    precincts: dict[str, dict[str, int]] = {}
    downloads: tuple[Link, ...] = ()
    history: tuple[Line, ...] = ()
    source: str = ""
    site: Site | None = None
    closed: int = 0
    eligible: int | None = None
    trial: Trial | None = None


def render(page: ResultPage) -> str:
    """Returns the HTML document. Raises `html.PackageMissing` without Jinja2."""
    sites = sites_part(page.sites, page.source, page.site.key if page.site else "")
    warnings = warnings_part(tuple(line.text for line in page.history if line.is_warning))
    return _document(page, warnings, sites, history_part(page.history, page.closed))


def render_part(page: ResultPage) -> Markup:
    """Returns the result without the head of a document, as a part of another page."""
    return safe(_document(page, safe(""), safe(""), safe(""), frame="part.html"))


def page_parts(page: ResultPage, mark: str, templates: Templates, frame: str) -> tuple[str, ...]:
    """Returns the page of a site without what changes while its result stays.

    These are the texts around the links to other languages, `warnings_part`, `sites_part`,
    `history_part` and `Site.after`. `mark` is a text that is nowhere on the page. `frame` is the
    one of the site's `templates` that surrounds the result.
    """
    assert page.site is not None
    site = msgspec.structs.replace(page.site, after=mark)
    marked = msgspec.structs.replace(page, site=site)
    gap = safe(mark)
    document = _document(marked, gap, gap, gap, templates=templates, frame=frame, links=gap)
    return tuple(document.split(mark))


def warnings_part(warnings: tuple[str, ...]) -> Markup:
    """Returns the warnings that stand right below the headline."""
    return _part("warnings.html", warnings=warnings)


def sites_part(sites: tuple[SiteCount, ...], source: str, key: str) -> Markup:
    """Returns the counts of all communities, as a part of the page of this election."""
    title = _sites_title(sites)
    return _part("sites.html", key=key, sites=sites, sites_title=title, source=source)


def history_part(history: tuple[Line, ...], closed: int = 0) -> Markup:
    """Returns what has happened to the election, as a folded part of the page.

    A page that says when voting `closed` has already named the time zone there.
    """
    return _part("history.html", history=history, with_zone=not closed)


def _part(template: str, **values: Hashable) -> Markup:
    return _kept_part(current(), current_installation(), template, **values)


@lru_cache(PARTS_KEPT_MAX)
def _kept_part(
    language: Language, installation: Installation, template: str, **values: Hashable
) -> Markup:
    return safe(TEMPLATES.fill(template, site=None, **values))


def _document(
    page: ResultPage,
    warnings: Markup,
    sites: Markup,
    history: Markup,
    *,
    templates: Templates = TEMPLATES,
    frame: str = "base.html",
    links: Markup | None = None,
) -> str:
    paper, is_hidden = page.definition.paper, hides_totals(page.definition, page.result)
    question, status = visible(page.definition.title), say(sentences.STATUS_WORDS[page.status])
    zone = page.definition.time_zone or ""
    return templates.fill(
        "result.html",
        frame=frame,
        site=page.site,
        other_languages=links,
        paper=paper.title if paper else "",
        paper_key=paper.key if paper and len(paper.questions) > 1 else "",
        question=question,
        wording=page.definition.about,
        status=status,
        correction=correction(page.definition, page.result, page.status, page.eligible),
        final=page.status == "certified",
        closed=STAGES["counted"].sentence(page.closed, zone) if page.closed else "",
        warnings=warnings,
        sites=sites,
        rules=sentences.method_sentences(page.definition),
        downloads=page.downloads,
        history=history,
        definition=page.result.definition,
        **(_without_totals if is_hidden else _with_totals)(page, question, status),
    )


def _with_totals(page: ResultPage, question: str, status: str) -> dict[str, Any]:
    """Returns the texts, charts and tables of a result."""
    definition = with_usual_answers(page.definition)
    signed = continuing(in_votes(definition, page.result))
    result = readable(corrected(definition, signed) or signed)
    names = candidate_names(definition.contest)
    drawn = any(round_.transfers for round_ in result.rounds)
    left_out = diagram(result).left_out if drawn else ()
    headline = headline_with_reason(definition, signed, page.status, page.eligible)
    outcome = sentences.outcome(definition, result)
    day = current().day(page.closed, definition.time_zone or "") if page.closed else ""
    trial = page.trial
    cells = sum(len(round_.tally) for round_ in result.rounds)
    is_long = cells > CELLS_MAX and bool(page.downloads)
    tables = () if is_long else round_tables(result, names)
    votes = tally_table(result, names)
    if votes and len(votes.rows) > BARS_MAX + 1:  # else the bars have all candidates
        tables = (votes,)
    has_summary = (is_long or len(tables) > 1) and not is_bloc_star(result)
    return dict(
        title=trial_headline(trial) if trial else sentences.answer(question, headline),
        description=outcome if trial else f"{status}{', ' if day else ''}{day}. {outcome}",
        trial=trial,
        trial_text=trial_sentence(trial) if trial else "",
        time_line=time_line(trial) if trial else (),
        headline=headline,
        outcome=outcome,
        ballots=sentences.ballots_sentence(result, page.eligible),
        conditions=conditions(definition, page.eligible),
        bars=bars(definition, result, names),
        steps=_steps(definition, result, left_out) if len(result.rounds) > 1 else (),
        wide=safe(sankey(result, names, WIDE)) if drawn else "",
        has_many_columns=len(result.rounds) - len(left_out) > COLUMNS_MAX,
        narrow=safe(sankey(result, names, NARROW)) if drawn else "",
        left_out=sentences.left_out_sentence(left_out),
        summary=summary_table(result, names) if has_summary else None,
        tables=tables,
        is_long=is_long,
        pairs=pairwise_table(result, names),
        precincts=precinct_table(result, page.precincts, names),
        ties=sentences.tie_sentences(definition, result),
        notes=note_texts(result),
    )


def _without_totals(page: ResultPage, question: str, status: str) -> dict[str, Any]:
    """Returns what everybody may see of a vote by share."""
    definition, result = page.definition, page.result
    headline = headline_with_reason(definition, result, page.status, page.eligible)
    return dict(
        title=sentences.answer(question, headline),
        description=f"{status}. {headline}",
        headline=headline,
        outcome="",
        ballots=members_sentence(result.ballots, page.eligible),
        conditions=conditions(definition, page.eligible),
        notes=(say(ONLY_OFFICERS),),
        **dict.fromkeys(("trial", "bars", "steps", "tables", "summary", "pairs"), None),
        **dict.fromkeys(("precincts", "ties", "is_long"), None),
    )


def _steps(definition: Definition, result: Result, left_out: tuple[int, ...]) -> tuple[Step, ...]:
    """Returns the rounds in words. Long runs of rounds with few changes are folded."""
    steps = []
    texts = sentences.round_sentences(definition, result)
    pairs = zip(result.rounds, texts, strict=True)
    for folded, run in groupby(pairs, key=lambda pair: pair[0].round in left_out):
        rounds = list(run)
        lines = tuple((round_.round, text) for round_, text in rounds)
        if not folded or len(lines) < FOLDED_MIN:
            steps += [Step((line,)) for line in lines]
            continue
        out = sum(len(round_.eliminated) for round_, _ in rounds)
        summary = say_count(
            out,
            "Eliminated: {n} candidate with few votes",
            "Eliminated: {n} candidates with few votes",
        )
        steps.append(Step(lines, summary))
    return tuple(steps)


def _sites_title(sites: Sequence[SiteCount]) -> str:
    equal = sum(not (site.differs or site.missing) for site in sites)
    differs = any(site.differs for site in sites)
    if current_installation().one_computer and not differs:
        return say("Counted on one computer")
    if equal == len(sites):
        return say_count(
            equal,
            "Counted independently by {n} community",
            "Counted independently by {n} communities",
        )
    text = later("Counted by {equal} of {all} communities so far, with the same result")
    if differs:
        text = later("{equal} of {all} communities got this result")
    return say(text, equal=equal, all=len(sites))
