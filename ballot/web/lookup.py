"""The elections and answers that several routes of a site need."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any
from urllib.parse import parse_qs

from litestar import MediaType, Request, Response
from litestar.di import NamedDependency
from litestar.exceptions import (
    ClientException,
    HTTPException,
    NotFoundException,
    PermissionDeniedException,
    ServiceUnavailableException,
)
from litestar.params import FromPath, QueryParameter

from ballot.office.ballot_size import BALLOT_FIELDS_MAX
from ballot.report.language import say
from ballot.report.shares import ONLY_OFFICERS
from ballot.report.stages import AFTER_CLOSE, STAGES
from ballot.web.api import ElectionDetails
from ballot.web.ballot_form import Form
from ballot.web.counts import Counts, Published
from ballot.web.election_pages import NOT_CONNECTED
from ballot.web.map_reader import MapReader
from ballot.web.map_state import MapState
from ballot.web.reader import Known, Reader

ELECTIONS_ON_PAGE = 100
FIELDS_MAX = BALLOT_FIELDS_MAX
"""Fields of one form. No other form has as many as the largest ballot."""
SCHEMA = "/api/openapi.json"

NO_CACHE = {"cache-control": "no-store"}
"""For pages that no browser and no proxy may keep, such as those with a code."""

After = Annotated[str, QueryParameter(description="List the elections after this key.")]


class NoResult(HTTPException):
    """The election has no public result now."""

    status_code = 409


async def find(
    reader: NamedDependency[Reader], facility: FromPath[str], id: FromPath[str]
) -> Known:
    """Returns the election of a path. Raises NotFoundException, and ServiceUnavailableException."""
    key = f"{facility}/{id}"
    known = await reader.election(key)
    if known is None and not reader.connected:
        raise ServiceUnavailableException(NOT_CONNECTED)
    if known is None and (found := reader.known(key)) is not None and found.unreadable:
        text = "This site is older than the nodes, and cannot read {key}. Ask another site."
        raise ServiceUnavailableException(say(text, key=key))
    if known is None:
        raise NotFoundException(say("There is no election {key}.", key=key))
    return known


async def questions_of(reader: Reader, facility: str, id: str) -> tuple[str, ...]:
    """Returns the keys of a paper's questions, or that of a single election.

    Raises NotFoundException, and ServiceUnavailableException.
    """
    if (paper := reader.paper(f"{facility}/{id}")) is not None:
        return paper.questions
    return ((await find(reader, facility, id)).key,)


async def details_of(reader: Reader, known: Known) -> ElectionDetails:
    """Returns what is public of an election."""
    copy = await reader.copy_info(known)
    return ElectionDetails(known.info(), known.sealed, copy, known.figures.candidates)


def closed(known: Known) -> Known:
    """Returns an election that has a public result. Raises NoResult for others."""
    if known.figures.status == "voided":
        raise NoResult(STAGES["void"].public)
    if not known.closed:
        raise NoResult(
            STAGES["opening"].public if known.figures.status == "opening" else AFTER_CLOSE
        )
    return known


async def all_figures_of(counts: Counts, known: Known) -> Published:
    """Returns a result with all its figures. Raises what `result_of` raises, and
    PermissionDeniedException for a vote by share."""
    if known.sealed.by_share:
        raise PermissionDeniedException(ONLY_OFFICERS)
    return await result_of(counts, known)


async def result_of(counts: Counts, known: Known) -> Published:
    """Returns the result of an election. Raises NoResult and CountError."""
    return await counts.result(closed(known))


def state_of(map: MapReader) -> MapState:
    """Returns the state of a map. Raises ServiceUnavailableException."""
    if map.state is None:
        raise ServiceUnavailableException("No node of the cluster answers now; try again.")
    return map.state


async def form_data(request: Request[Any, Any, Any], what: str = "form") -> dict[str, list[str]]:
    """Returns the fields of a form. Raises ClientException."""
    try:
        body = (await request.body()).decode()
        return parse_qs(body, keep_blank_values=True, max_num_fields=FIELDS_MAX)
    except ValueError:
        raise ClientException(f"This is no {what} of this page.") from None


def field(form: Form, name: str) -> str:
    """Returns the text of a field, without spaces around it."""
    return "".join(form.get(name, ())[:1]).strip()


def download(
    content: str | bytes, name: str, media_type: str, headers: Mapping[str, str] | None = None
) -> Response[Any]:
    """Returns a file as an answer, which browsers save under this name, with `-` for each `/`."""
    disposition = f'attachment; filename="{name.replace("/", "-")}"'
    named = {**(headers or {}), "content-disposition": disposition}
    return Response(content, media_type=media_type, headers=named)


def html(text: str, status: int = 200, headers: Mapping[str, str] | None = None) -> Response[str]:
    """Returns a page as an answer."""
    return Response(text, media_type=MediaType.HTML, status_code=status, headers=headers)
