"""The page that counts an uploaded file, at `/office/count` or on the user's own computer.

On Linux, the count runs in a process of its own, with limits of time and memory.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, cast

import msgspec
from litestar import Litestar, Request, Response, get
from litestar.datastructures import State, UploadFile
from litestar.di import NamedDependency, Provide

from ballot.i18n.language import later, say
from ballot.i18n.numbers import whole_number
from ballot.office.draft.form import METHODS
from ballot.report.html import Site, safe
from ballot.web.base import jobs
from ballot.web.base.access import SignedInOfficer
from ballot.web.base.forms import post_form
from ballot.web.base.guard import UPLOAD_BYTES_MAX, Guard
from ballot.web.base.in_job import JobError
from ballot.web.base.responses import NO_CACHE, html
from ballot.web.office import TEMPLATES, chosen_file
from otp.web.hosting import Application

PATH = "/office/count"
SEATS_CHARS_MAX = 4
WAYS = {
    "": later("Ranking, or as stated in the file"),
    **METHODS,
    "stv-minneapolis": later("Ranking, as in Minneapolis"),
    "stv-portland": later("Ranking, as in Portland"),
}
"""The methods of the menu, in words."""

_places = asyncio.Semaphore(1)
"""One count after the other, since each can need much memory."""


class CountForm(msgspec.Struct, frozen=True):
    """A file, and how to `read` and count it. An answer can add a `method`: the last one holds.

    An answer has a line for each value of `--read`. `columns` and `words` are typed values.
    """

    file: UploadFile | None = None
    method: tuple[str, ...] = ("",)
    seats: str = ""
    read: tuple[str, ...] = ()
    columns: str = ""
    words: str = ""
    anew: bool = False


def _page(
    community: str, officer: SignedInOfficer | None, form: CountForm, answer: str = ""
) -> Response[Any]:
    page = TEMPLATES.fill(
        "count.html",
        site=Site(community) if officer else None,
        officer=officer.name if officer else "",
        methods={value: say(text) for value, text in WAYS.items()},
        method=form.method[-1],
        seats=form.seats,
        most=UPLOAD_BYTES_MAX,
        answer=safe(answer),
    )
    return html(page, headers=NO_CACHE)


@get(PATH, include_in_schema=False)
async def count_page(
    request: Request[Any, Any, Any], officer: NamedDependency[SignedInOfficer | None]
) -> Response[Any]:
    """The page before somebody has chosen a file."""
    return _page(request.app.state.community, officer, CountForm())


@post_form(PATH, CountForm, UPLOAD_BYTES_MAX)
async def count_file(
    request: Request[Any, Any, Any],
    officer: NamedDependency[SignedInOfficer | None],
    form: NamedDependency[CountForm],
) -> Response[Any]:
    """Counts the file, or asks about it."""
    return _page(request.app.state.community, officer, form, await _answer(form))


async def _answer(form: CountForm) -> str:
    seats = whole_number(form.seats, SEATS_CHARS_MAX)
    if form.file is None:
        return _problem(say("Choose a file."))
    if form.seats and not seats:
        return _problem(say("“{text}” is not a valid number of seats.", text=form.seats))
    name, content = form.file.filename, await form.file.read()
    method = form.method[-1] if form.method[-1] in WAYS else ""
    typed = {"columns": form.columns.strip(), "words": form.words.strip()}
    values = [value for answer in form.read for value in answer.splitlines()]
    values += [f"{name}={value}" for name, value in typed.items() if value]
    # Of equal values, the last one stays: it may undo another one before it.
    read = () if form.anew else tuple(dict.fromkeys(filter(None, values[::-1])))[::-1]
    with suppress(JobError):
        async with _places:
            return await jobs.run(chosen_file.answer, name, content, method, seats, read)
    text = later(
        "The file could not be counted here. Use `ballot count`, which has no time or memory limit."
    )
    return _problem(say(text))


def _problem(text: str) -> str:
    return TEMPLATES.fill("chosen_file.html", problem=text, kept=(), read=(), shapes={})


ROUTES = (count_page, count_file)


def own_page() -> Application:
    """Returns the page as a site of its own, for the person at this computer."""
    site = Litestar(
        ROUTES,
        dependencies={"officer": Provide(lambda: None, sync_to_thread=False)},
        state=State({"community": ""}),
        openapi_config=None,
        logging_config=None,
    )
    return Guard(cast(Application, site), templates=[TEMPLATES])
