"""Assembles a community's web application from its routes and their dependencies."""

from __future__ import annotations

import asyncio
import sys
import traceback
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, cast
from urllib.parse import urlencode

from litestar import Litestar, MediaType, Request, Response, get
from litestar.datastructures import State
from litestar.di import Provide
from litestar.exceptions import HTTPException, NotFoundException, ServiceUnavailableException
from litestar.handlers import HTTPRouteHandler
from litestar.openapi.config import OpenAPIConfig
from litestar.response import Redirect
from litestar.status_codes import HTTP_400_BAD_REQUEST

import otp
from ballot.i18n.language import ENGLISH, language, languages, later, say, use
from ballot.installation import use_installation
from ballot.office.actions import NoOfficer
from ballot.office.database import OfficeError
from ballot.report.html import Site
from ballot.web.audit.signatures import Signer
from ballot.web.base.access import NotAdmitted, NotSignedIn, check_access, checked_officer
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.fresh import FreshReads, fresh_read, noting
from ballot.web.base.guard import BODY_BYTES_MAX, Guard
from ballot.web.base.lookup import SCHEMA, SeveralQuestions, find
from ballot.web.base.office_process import OfficeProcess
from ballot.web.base.responses import html, message_page
from ballot.web.map import TEMPLATES as MAP_TEMPLATES
from ballot.web.map.watcher import Maps
from ballot.web.office import TEMPLATES as OFFICE_TEMPLATES
from ballot.web.office import (
    backup_page,
    count_page,
    downloads,
    draft_page,
    home,
    mail_pages,
    members_page,
    paper_ballots_page,
    recount_page,
    vote_page,
)
from ballot.web.office.context import Office, Visit, checked_visit
from ballot.web.office.exact_results import ExactResults
from ballot.web.office.unsaved import refused_page
from ballot.web.public import TEMPLATES as PUBLIC_TEMPLATES
from ballot.web.public import api_routes, page_routes
from ballot.web.public.api_routes import ABOUT_API
from ballot.web.public.histories import Histories
from ballot.web.public.openapi import Description
from ballot.web.results.counts import Counts
from ballot.web.results.exports import Exports
from ballot.web.results.other_sites import OtherSites
from ballot.web.secret.opener import Opener
from ballot.web.voting import TEMPLATES as VOTING_TEMPLATES
from ballot.web.voting import vote_routes
from ballot.web.voting.ballot_page import WriterClient
from otp.web.hosting import Application


@get("/health", include_in_schema=False, media_type=MediaType.TEXT)
async def health(request: Request[Any, Any, Any]) -> str:
    """Answers the probes of the supervisor, which restarts a site that reads no more changes."""
    if request.app.state.reading.done():
        raise ServiceUnavailableException("This site has stopped receiving changes.")
    return "ok\n"


PUBLIC_ROUTES = (*page_routes.ROUTES, *api_routes.ROUTES, *vote_routes.ROUTES, health)
OFFICE_ROUTES = (
    *(*home.ROUTES, *draft_page.ROUTES, *members_page.ROUTES, *vote_page.ROUTES),
    *(*mail_pages.ROUTES, *backup_page.ROUTES, *count_page.ROUTES, *paper_ballots_page.ROUTES),
    *(*downloads.ROUTES, *recount_page.ROUTES),
)
TEMPLATES = (MAP_TEMPLATES, OFFICE_TEMPLATES, PUBLIC_TEMPLATES, VOTING_TEMPLATES)
"""Of all packages with pages. The guard allows their style sheets and scripts."""


# ------------------------------------------------------------ the application


COOKIE = "ballot-language"
"""Has the language that an officer has chosen: all pages of officers are in it."""
COOKIE_SECONDS = 365 * 24 * 3600


def use_language(request: Request[Any, Any, Any]) -> None:
    """Chooses the language of a page: that of the link, or else that of the site.

    Not that of the browser: who helps on the phone must see the same page. Programs get English.
    """
    use_installation(request.app.state.installation)  # it chooses words, too
    path = request.url.path
    if path.startswith("/api"):
        use(ENGLISH)
        return
    asked = request.query_params.get("lang", "")
    if path.startswith("/office"):
        asked = request.cookies.get(COOKIE, "")
    use(languages().get(asked) or language(request.app.state.language))


async def _before(request: Request[Any, Any, Any]) -> Response[Any] | None:
    """Runs before each route and in its task, so that all of its texts are in one language."""
    use_language(request)
    if (answer := _new_language(request)) is not None:
        return answer

    if request.route_handler.opt.get("calls_fresh_read", False):
        return await _refusal(request)

    reading = asyncio.create_task(fresh_read())  # both can take two round trips
    try:
        return await _refusal(request)
    finally:
        await reading


async def _refusal(request: Request[Any, Any, Any]) -> Response[Any] | None:
    """Returns None if a request may pass. A refused form gets a page that keeps its text."""
    try:
        await check_access(request)
    except (NotSignedIn, NotFoundException, NotAdmitted) as error:
        return await refused_page(request, error)
    return None


def _new_language(request: Request[Any, Any, Any]) -> Redirect | None:
    """Remembers the language that an officer has chosen, and loads the page again."""
    path, query = request.url.path, request.query_params.dict()
    asked = "".join(query.pop("lang", ()))
    if not (asked and path.startswith("/office") and request.method == "GET"):
        return None
    if path.endswith("/preview"):  # members choose the language of this page
        return None
    answer = Redirect(f"{path}?{urlencode(query, doseq=True)}".rstrip("?"), status_code=303)
    if asked in languages():
        answer.set_cookie(
            COOKIE, asked, path="/office", max_age=COOKIE_SECONDS, httponly=True, samesite="lax"
        )
    return answer


TITLES = {404: later("Not found"), 503: later("Temporarily unavailable")}
"""Of the pages for errors, by their status."""


def _error(request: Request[Any, Any, Any], error: Exception) -> Response[Any]:
    """Returns an error as JSON for the API, else as a page."""
    use_language(request)  # without a route, nobody has done it before
    match error:
        case NotSignedIn():
            return Redirect("/office", status_code=303)
        case NotAdmitted():
            visit = Visit(request.app.state.access, error.officer, error.vote)
            return visit.error_page(
                error.reason, 403 if isinstance(error.reason, NoOfficer) else 503
            )
        case SeveralQuestions() if request.url.path.startswith("/api"):
            return Response(error.problem, media_type=MediaType.JSON, status_code=error.status_code)
        case HTTPException():
            status, text = error.status_code, error.detail
        case OfficeError():  # its text explains it, such as a full disk
            status, text = 503, str(error)
        case _:  # a mistake of the site, whose text stays hidden
            status, text = 500, say("Something went wrong on this site. Its log has the details.")
    if request.url.path.startswith("/api"):
        more = {"status_code": status, "detail": text} if status == HTTP_400_BAD_REQUEST else {}
        answer = {"error": text, **more}
        return Response(answer, media_type=MediaType.JSON, status_code=status)
    if text == "Not Found":
        text = later("There is no page at this address.")
    title = TITLES.get(status, later("Something went wrong"))
    return html(message_page(Site(request.app.state.community), say(title), say(text)), status)


def _print_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()):
        traceback.print_exception(error)


async def _print_exception(error: Exception, scope: Any) -> None:
    """Prints the traceback of an error that the browser sees only as "500".

    An error that its text explains gets one line, and a refusal gets none.
    """
    if isinstance(error, OfficeError) and not isinstance(error, NotAdmitted):
        print(f"office: {error}", file=sys.stderr, flush=True)
    elif not isinstance(error, HTTPException | NotAdmitted):
        traceback.print_exception(error)


def application(
    reader: ClusterReader,
    *,
    sites: Mapping[str, str] = {},
    public_name: str = "",
    routes: Sequence[HTTPRouteHandler] = (),
    office: Office | OfficeProcess | None = None,
    signer: Signer | None = None,
    opener: Opener | None = None,
    language: str = "",
) -> Application:
    """Returns the ASGI application of a site. It runs the reader.

    `sites` are the addresses of the sites of all communities. `routes` are more pages. `office` has
    the votes that officers prepare here, in this process or in another one. `signer` signs the
    counts. `opener` does the work of this community for secret votes. `language` is that of members
    whose link has no other one.
    """
    office = office or Office(reader, sites)
    own = (*PUBLIC_ROUTES, *routes)
    if isinstance(office, Office):
        own = (*own, *OFFICE_ROUTES)
    app = pages(
        reader, own, sites=sites, office=office, signer=signer, opener=opener, language=language
    )
    site = cast(Application, app)
    if isinstance(office, OfficeProcess):
        site = noting(reader, office.before(site))
    return Guard(site, public_name=public_name, templates=TEMPLATES)


def pages(
    reader: ClusterReader,
    routes: Sequence[HTTPRouteHandler],
    *,
    sites: Mapping[str, str],
    office: Office | OfficeProcess,
    signer: Signer | None = None,
    opener: Opener | None = None,
    language: str = "",
) -> Litestar:
    """Returns an application with these routes, without the guard. It runs reader and office."""
    signer = signer or Signer(reader.community)
    counts = Counts(reader, signer, language, opener)
    others = OtherSites(reader.community, sites, reader.installation)
    exports = Exports(reader, counts)
    maps, writer_client = Maps(reader), WriterClient(reader, sites, opener)
    histories = Histories(reader)
    state = {"community": reader.community, "language": language, "access": office}

    @asynccontextmanager
    async def running(app: Litestar) -> AsyncIterator[None]:
        use_installation(reader.installation)
        app.state.reading = asyncio.create_task(reader.run())
        app.state.office = asyncio.create_task(office.run())
        tasks = [app.state.reading, app.state.office]
        reads_languages = asyncio.to_thread(languages)  # the log names damaged files
        tasks.append(asyncio.create_task(reads_languages))
        if opener is not None:
            tasks.append(reader.loops.start(opener.step))
        for each in tasks:
            each.add_done_callback(_print_failure)
        try:
            yield
        finally:
            for each in tasks:
                each.cancel()
            await asyncio.wait(tasks)
            histories.close()
            await maps.close()
            writer_client.close()

    return Litestar(
        routes,
        dependencies={
            "reader": Provide(lambda: reader, sync_to_thread=False),
            "counts": Provide(lambda: counts, sync_to_thread=False),
            "others": Provide(lambda: others, sync_to_thread=False),
            "writer_client": Provide(lambda: writer_client, sync_to_thread=False),
            "office": Provide(lambda: office, sync_to_thread=False),
            "links": Provide(lambda: office.link_requests, sync_to_thread=False),
            "exports": Provide(lambda: exports, sync_to_thread=False),
            "exact": Provide(ExactResults(reader, counts).for_officers),
            "signer": Provide(lambda: signer, sync_to_thread=False),
            "histories": Provide(lambda: histories, sync_to_thread=False),
            "maps": Provide(lambda: maps, sync_to_thread=False),
            "known": Provide(find),
            "officer": Provide(checked_officer),
            "visit": Provide(checked_visit),
        },
        middleware=[FreshReads(reader).waiting],
        before_request=_before,
        exception_handlers={HTTPException: _error, Exception: _error},
        after_exception=[_print_exception],
        logging_config=None,
        lifespan=[running],
        state=State({**state, "installation": reader.installation}),
        request_max_body_size=BODY_BYTES_MAX,
        openapi_config=OpenAPIConfig(
            "Ballot",
            otp.__version__,
            description=ABOUT_API,
            use_handler_docstrings=True,
            path=SCHEMA,
            render_plugins=[Description(path="/")],
        ),
    )
