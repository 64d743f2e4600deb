"""The page that counts an uploaded file, at `/office/count` or on the user's own computer.

On Linux, the count runs in a process of its own, with limits of time and memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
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
from ballot.web.office.count_answers import (
    PageAnswer,
    about_layout,
    can_undo,
    from_field,
    method_of,
    read_of,
)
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
    """A file, and how to read and count it.

    `earlier` has the answers that the page has shown. `answer` has what the person has done since,
    in the order of time: new answers, and the words in `_answers`.
    """

    file: UploadFile | None = None
    method: str = ""
    seats: str = ""
    earlier: tuple[str, ...] = ()
    answer: tuple[str, ...] = ()
    shape: str = ""
    columns: str = ""
    words: str = ""


def _page(
    community: str,
    officer: SignedInOfficer | None,
    *,
    seats: str = "",
    answers: Sequence[PageAnswer] = (),
    problem: str = "",
    outcome: str = "",
) -> Response[Any]:
    """Returns the page with the `outcome` for a file, or with a `problem` of the form itself."""
    page = TEMPLATES.fill(
        "count.html",
        site=Site(community) if officer else None,
        officer=officer.name if officer else "",
        methods={value: say(text) for value, text in WAYS.items()},
        method=method_of(answers),
        seats=seats,
        most=UPLOAD_BYTES_MAX,
        earlier=[answer.as_field() for answer in answers],
        can_undo=can_undo(answers) and not problem,
        problem=problem,
        outcome=safe(outcome),
    )
    return html(page, headers=NO_CACHE)


@get(PATH, include_in_schema=False)
async def count_page(
    request: Request[Any, Any, Any], officer: NamedDependency[SignedInOfficer | None]
) -> Response[Any]:
    """The page before somebody has chosen a file."""
    return _page(request.app.state.community, officer)


@post_form(PATH, CountForm, UPLOAD_BYTES_MAX)
async def count_file(
    request: Request[Any, Any, Any],
    officer: NamedDependency[SignedInOfficer | None],
    form: NamedDependency[CountForm],
) -> Response[Any]:
    """Counts the file, or asks about it."""
    answers = _answers(form)
    seats = whole_number(form.seats, SEATS_CHARS_MAX)
    problem = ""
    outcome = ""
    if form.file is None:
        problem = say("Choose a file.")
    elif form.seats and not seats:
        problem = say("“{text}” is not a valid number of seats.", text=form.seats)
    else:
        outcome = await _outcome(form.file, seats, answers)

    community = request.app.state.community
    return _page(
        community, officer, seats=form.seats, answers=answers, problem=problem, outcome=outcome
    )


def _answers(form: CountForm) -> list[PageAnswer]:
    """Returns all answers that hold after what the person has just done."""
    answers = [answer for text in form.earlier for answer in from_field(text)]
    actions = form.answer
    if "method" not in actions:  # without the script, nothing says when that menu was used
        actions = ("method", *actions)

    for action in actions:
        match action:
            case "method":
                if form.method != method_of(answers):
                    answers.append(PageAnswer(method=form.method, is_setting=True))
            case "layout":
                typed = {"shape": form.shape, "columns": form.columns, "words": form.words}
                answers += about_layout(read_of(answers), typed)
            case "undo":
                if can_undo(answers):
                    answers.pop()
            case "undo-all":
                answers = [answer for answer in answers if answer.is_setting][-1:]
            case _:
                answers += from_field(action)
    return [answer for answer in answers if answer.method is None or answer.method in WAYS]


async def _outcome(file: UploadFile, seats: int | None, answers: Sequence[PageAnswer]) -> str:
    """Returns the part of the page with the result, a question or an error."""
    content = await file.read()
    method = method_of(answers)
    read = read_of(answers)
    with suppress(JobError):
        async with _places:
            return await jobs.run(chosen_file.answer, file.filename, content, method, seats, read)
    text = later(
        "The file could not be counted here. Use `ballot count`, which has no time or memory limit."
    )
    return chosen_file.without_table(read, problem=say(text))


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
