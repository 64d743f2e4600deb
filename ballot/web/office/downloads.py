"""What officers download of a closed vote: its minutes, and the export of each question."""

from __future__ import annotations

import asyncio
from typing import Any

from litestar import Response, get
from litestar.di import NamedDependency
from litestar.enums import MediaType
from litestar.exceptions import NotFoundException, ServiceUnavailableException
from litestar.params import FromPath

from ballot.i18n.language import say, say_count
from ballot.office.members.proxies import sentences
from ballot.report.minutes import MinutesQuestion, minutes, question
from ballot.report.names import question_titles
from ballot.report.sentences import answer, result_status
from ballot.report.stages import AFTER_CLOSE
from ballot.web.base.access import VOTE_PATH
from ballot.web.base.responses import NO_CACHE, NOT_CONNECTED, download
from ballot.web.office.context import Office, Visit
from ballot.web.office.exact_results import ExactResults
from ballot.web.public.election_pages import NO_HISTORY
from ballot.web.public.histories import vote_history
from ballot.web.results.other_sites import OtherSites


@get(f"{VOTE_PATH}/minutes", include_in_schema=False)
async def minutes_file(
    visit: NamedDependency[Visit], exact: NamedDependency[ExactResults]
) -> Response[Any]:
    """Returns the result, rules and history of all questions as one HTML file."""
    office, vote = visit.office, visit.vote
    answers = await asyncio.gather(*(_question(office, exact, key) for key in vote.sealed))
    if not answers:
        raise ServiceUnavailableException(AFTER_CLOSE)
    if (history := await vote_history(office.reader, vote.sealed)) is None:
        raise ServiceUnavailableException(NO_HISTORY)
    found = [each for each, _ in answers]
    voters = [say_count(n, "{n} member could vote.", "{n} members could vote.") for _, n in answers]
    eligible = voters[0]
    if len({*voters}) > 1:
        pairs = zip(question_titles(vote.sealed).values(), voters, strict=True)
        eligible = " ".join(answer(title, text) for title, text in pairs)
    proxies = sentences(office.store.members(vote.key))
    text = minutes(vote.paper.title, found, history, eligible=eligible, proxies=proxies)
    return download(text, f"{vote.key}.html", MediaType.HTML, NO_CACHE)


@get(f"{VOTE_PATH}/export/{{number:int}}", include_in_schema=False)
async def export_file(
    visit: NamedDependency[Visit], exact: NamedDependency[ExactResults], number: FromPath[int]
) -> Response[Any]:
    """Returns a question for `ballot verify`, also of a vote by share, where others get none."""
    key = next(iter([*visit.vote.sealed][number - 1 : number]), "") if number > 0 else ""
    if (known := visit.office.reader.election(key)) is None:
        raise NotFoundException(say("This vote has no such question."))
    # This process can have no key, so it asks the own site, too.
    content = await exact.file(known, "export.zip", OtherSites("", visit.office.sites))
    return download(content, f"{key}.zip", "application/zip", NO_CACHE)


async def _question(office: Office, exact: ExactResults, key: str) -> tuple[MinutesQuestion, int]:
    """Returns the result of a question, and how many members could vote."""
    known = office.reader.election(key)
    if known is None or not known.has_result:
        raise ServiceUnavailableException(NOT_CONNECTED if known is None else AFTER_CLOSE)
    result, eligible = await exact.result(known)
    found = question(known.present, result, result_status(known.figures.status), eligible)
    return found, eligible or 0


ROUTES = (minutes_file, export_file)
