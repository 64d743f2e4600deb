"""The officers' downloads for a closed vote: its minutes, and the export of each question."""

from __future__ import annotations

import asyncio
from typing import Any

from litestar import Response, get
from litestar.di import NamedDependency
from litestar.enums import MediaType
from litestar.exceptions import NotFoundException, ServiceUnavailableException
from litestar.params import FromPath, FromQuery

from ballot.i18n.language import say, say_count
from ballot.office.draft.form import introduction_of, wording_of
from ballot.office.mail.unsent import for_minutes
from ballot.office.members.proxies import sentences
from ballot.office.members.share_column import in_words
from ballot.report.minutes import MinutesQuestion, minutes, question
from ballot.report.names import question_titles
from ballot.report.sentences import answer, result_status
from ballot.report.stages import AFTER_CLOSE
from ballot.web.base.access import NAMES_DELETED, VOTE_PATH
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.base.responses import NO_CACHE, NOT_CONNECTED, download
from ballot.web.office.context import Visit
from ballot.web.office.exact_results import ExactResults
from ballot.web.public.election_pages import NO_HISTORY
from ballot.web.public.histories import vote_history
from ballot.web.results.other_sites import OtherSites


@get(f"{VOTE_PATH}/minutes", include_in_schema=False, reads_state=True, archive="own officers")
async def minutes_file(
    visit: NamedDependency[Visit],
    exact: NamedDependency[ExactResults],
    names: FromQuery[bool] = False,
) -> Response[Any]:
    """Returns the result, rules and history of all questions as one HTML file.

    With `names`, it lists who took part. Beside exact shares, that can show their choices.
    """
    office, vote = visit.office, visit.vote
    answers = await asyncio.gather(*(_question(visit, exact, key) for key in vote.sealed))
    if not answers:
        raise ServiceUnavailableException(AFTER_CLOSE)
    if (history := await vote_history(office.reader, vote.sealed)) is None:
        raise ServiceUnavailableException(NO_HISTORY)
    found = [each for each, _ in answers]
    voters = [text for _, text in answers]
    eligible = voters[0]
    if len({*voters}) > 1:
        pairs = zip(question_titles(vote.sealed).values(), voters, strict=True)
        eligible = " ".join(answer(title, text) for title, text in pairs)
    if vote.archived_at:
        names = False
        eligible = f"{eligible} {say(NAMES_DELETED)}"  # or they would imply that nobody had a proxy
    participants, proxies = await _participants(visit)
    text = minutes(
        vote.paper.title,
        found,
        history,
        eligible=eligible,
        unsent=for_minutes(visit.store, vote),
        proxies=proxies,
        about=introduction_of(next(iter(vote.sealed.values()))),
        voters=participants if names else (),
    )
    name = f"{vote.key}-with-names.html" if names else f"{vote.key}.html"
    return download(text, name, MediaType.HTML, NO_CACHE)


@get(f"{VOTE_PATH}/export/{{number:int}}", include_in_schema=False, archive="own officers")
async def export_file(
    visit: NamedDependency[Visit], exact: NamedDependency[ExactResults], number: FromPath[int]
) -> Response[Any]:
    """Returns a question for `ballot verify`, also of a vote by share, where others get none."""
    known = known_question(visit, number)
    # This process can have no key, so it asks the own site, too.
    sites = OtherSites("", visit.office.sites, visit.office.reader.installation)
    content = await exact.file(known, "export.zip", sites)
    return download(content, f"{known.key}.zip", "application/zip", NO_CACHE)


def known_question(visit: Visit, number: int) -> KnownElection:
    """Returns a question of this vote by its number, from 1. Raises NotFoundException."""
    key = next(iter([*visit.vote.sealed][number - 1 : number]), "") if number > 0 else ""
    if (known := visit.office.reader.election(key)) is None:
        raise NotFoundException(say("This vote has no such question."))
    return known


async def _participants(visit: Visit) -> tuple[list[str], list[str]]:
    """Returns the names of those who took part, and sentences about their proxies."""
    if visit.vote.archived_at:
        return [], []
    view, members = await visit.read_state()
    voted = [member for member in members if view.has_any_ballot(member.code)]
    online = sentences(member for member in voted if view.has_ballot(member.code))
    on_paper = sentences(member for member in voted if not view.has_ballot(member.code))
    proxies = [*online, *(say("{names} (on paper)", names=each) for each in on_paper)]
    return [member.name for member in voted], proxies


async def _question(visit: Visit, exact: ExactResults, key: str) -> tuple[MinutesQuestion, str]:
    """Returns the result of a question, and a sentence on how many members could vote."""
    known = visit.office.reader.election(key)
    if known is None or not known.has_result:
        raise ServiceUnavailableException(NOT_CONNECTED if known is None else AFTER_CLOSE)
    result, eligible, shares = await exact.result(known)
    status = result_status(known.stats.status)
    about = wording_of(known.sealed, is_first=key == next(iter(visit.vote.sealed)))
    found, n = question(known.present, result, status, eligible, about), eligible or 0
    if shares is None:
        return found, say_count(n, "{n} member could vote.", "{n} members could vote.")
    return found, say_count(
        n,
        "{n} member with {votes} could vote.",
        "{n} members with {votes} could vote.",
        votes=in_words(shares),
    )


ROUTES = (minutes_file, export_file)
