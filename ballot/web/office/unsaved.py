"""The page that keeps what an officer has sent, if the form cannot reach its route.

The officer may have signed out in another tab, the vote may be gone, or its writers may not answer.
The site stores nothing. The page has all fields and files, and sends them again. It holds no
passphrase and no large form: the browser sends those again when it reloads the page.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable
from typing import Any, Final

from litestar import Request, Response
from litestar.exceptions import ClientException, NotFoundException

from ballot.i18n.language import later, say
from ballot.office.actions import NoOfficer
from ballot.office.database import OfficeError
from ballot.web.base.access import NotAdmitted, NotSignedIn
from ballot.web.base.forms import Files, Form, file_as_field, sent_fields
from ballot.web.office.context import Office, Visit

NEW_VOTE_PATH: Final = "/office/paper"
"""Saves a ballot paper as a new vote."""
VISITOR_BYTES_MAX: Final = 2_000_000
"""The largest form that the site reads for someone who is not signed in."""
OFFICER_BYTES_MAX: Final = 10_000_000
"""The largest one for an officer. As text, a file must still fit the limit for uploads."""
DELETED: Final = later("This vote has been deleted.")
SEALED: Final = later(
    "This vote is sealed, so its ballot paper and members can no longer be changed here."
)

_OF_BUTTONS = frozenset({"action", "id", "seen", "shown", "revision", "kind", "key", "who", "form"})
"""A form with only these fields has nothing that anyone has entered."""
_SECRETS = frozenset({"passphrase", "token"})
_WORDING = re.compile(
    r"(title|about|candidates|yes|no|abstain)\d*|statement\d+:.+"
    r"|subject|text|reason|how|name|address|email|contact"
)
"""The fields that the page shows, so that officers can copy them."""


async def refused_page(
    request: Request[Any, Any, Any], error: NotSignedIn | NotFoundException | NotAdmitted
) -> Response[Any]:
    """Returns the page for a form that may not pass. Raises `error` if there is nothing to keep."""
    office: Office = request.app.state.access
    page = None
    match error:
        case _ if request.method != "POST":
            pass
        case NotSignedIn():
            text = later("You are signed out. Open your personal link in a new tab, and come back.")
            page = await _page(request, say(text), 403, request.url.path, VISITOR_BYTES_MAX)
        case NotAdmitted():
            status = 403 if isinstance(error.reason, NoOfficer) else 503
            page = await _page(request, str(error), status, request.url.path)
        case NotFoundException():
            key = "{facility}/{id}".format_map(request.path_params)
            is_stored = office.store.vote(key) or office.store.archived_vote(key)
            page = await gone_page(request, error.detail if is_stored else say(DELETED), 404)
    if page is None:
        raise error
    return page


async def keeping_form(
    request: Request[Any, Any, Any], visit: Visit, answer: Awaitable[Response[Any]]
) -> Response[Any]:
    """Returns a route's answer, or keeps its form if the writers stop answering meanwhile."""
    try:
        return await answer
    except OfficeError as error:
        return await refused_page(request, NotAdmitted(visit.officer, visit.vote, error))


async def gone_page(
    request: Request[Any, Any, Any], problem: str, status: int = 409
) -> Response[Any] | None:
    """Returns the page for a form that its vote will never accept, or None if it has no text."""
    target = NEW_VOTE_PATH if request.url.path.endswith("/paper") else ""
    return await _page(request, problem, status, target)


async def sealed_meanwhile(request: Request[Any, Any, Any]) -> Response[Any] | None:
    """Returns the page for a draft's form that comes after the seal, and None for other forms."""
    texts, _ = await sent_fields(request)
    return await gone_page(request, say(SEALED)) if "revision" in texts else None


async def _page(
    request: Request[Any, Any, Any],
    problem: str,
    status: int,
    target: str,
    most: int = OFFICER_BYTES_MAX,
) -> Response[Any] | None:
    """Returns None if nothing was entered. `target` is the path that can accept the form."""
    texts: Form = {}
    files: Files = {}
    length = request.headers.get("content-length", "")
    is_whole = length.isdecimal() and int(length) <= most
    if is_whole:
        try:
            texts, files = await sent_fields(request)
        except ClientException:
            return None
        if not files and not any(any(texts[name]) for name in texts.keys() - _OF_BUTTONS):
            return None

    fields = [(name, text) for name, sent in texts.items() for text in sent]
    wording = [text for name, text in fields if text.strip() and _WORDING.fullmatch(name)]
    fields += [await file_as_field(name, file) for name, file in files.items()]
    can_send = is_whole and bool(target) and _SECRETS.isdisjoint(texts)
    office: Office = request.app.state.access
    return office.page(
        "office_unsaved.html",
        status=status,
        problem=problem,
        target=target,
        is_new_vote=target == NEW_VOTE_PATH,
        fields=fields if can_send else [],
        is_multipart=request.content_type[0] == "multipart/form-data",
        wording=[*wording, *(file.filename for file in files.values())],
    )
