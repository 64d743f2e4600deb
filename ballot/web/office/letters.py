"""The members' links for officers to pass on: as letters to print, or as a table."""

from __future__ import annotations

import csv
import io
from collections.abc import Sequence
from typing import Any

from litestar import Response

from ballot.files.sheets.cells import without_formulas
from ballot.files.sheets.xlsx import MEDIA_TYPE, workbook
from ballot.i18n.language import speaking
from ballot.i18n.numbers import when
from ballot.office.clock import now_ms
from ballot.office.database import Member, StoredVote
from ballot.office.mail.mail_texts import language_for, link_of, opening_time
from ballot.report.html import safe
from ballot.report.names import printable
from ballot.web.base.responses import NO_CACHE, download
from ballot.web.office import TEMPLATES
from ballot.web.office.context import Office
from ballot.web.office.qr_codes import QrCodes

WIDTHS = (28, 32, 24, 60, 60)
"""Of the columns in the table of links, in characters."""


def letters(office: Office, vote: StoredVote, members: Sequence[Member]) -> Response[Any]:
    """Returns a page with one sheet for each member, in the language of its reader."""
    whole, codes = vote.whole, QrCodes()
    opens = opening_time(vote, now_ms())
    sheets = []
    for member in members:
        links = _links(office, vote, member)
        with speaking(language_for(member, vote, link=True)):
            sheet = TEMPLATES.fill(
                "office_letter.html",
                vote=vote,
                sender="" if vote.is_of_guests else office.reader.installation.name,
                title=vote.paper.title,
                opens=when(opens, whole.time_zone),
                closes=when(vote.closes or whole.closes, whole.time_zone),
                member=member,
                addresses=[link.partition("#")[0] for link in links],  # to type
                code=safe(codes.svg(links[0])),
            )
        sheets.append(safe(sheet))
    return office.page("office_letters.html", vote=vote, letters=sheets)


def table(
    office: Office, vote: StoredVote, members: Sequence[Member], *, as_workbook: bool
) -> Response[Any]:
    """Returns the download with one row for each member: for Excel, or else as CSV."""
    rows = [["name", "email", "code", "link", "second link"]]
    for member in members:
        name = f"{member.name} ({member.proxy.name} votes)" if member.proxy else member.name
        given = [without_formulas(printable(cell)) for cell in (name, member.link_email)]
        rows.append([*given, member.code, *(*_links(office, vote, member), "")[:2]])
    if office.reader.installation.alone:  # there is no second link
        rows = [row[:-1] for row in rows]

    if as_workbook:
        return download(workbook(rows, WIDTHS), f"{vote.key}-links.xlsx", MEDIA_TYPE, NO_CACHE)
    text = io.StringIO()
    csv.writer(text, lineterminator="\r\n").writerows(rows)
    content = f"\ufeff{text.getvalue()}"  # Excel needs the mark
    return download(content, f"{vote.key}-links.csv", "text/csv; charset=utf-8", NO_CACHE)


def _links(office: Office, vote: StoredVote, member: Member) -> list[str]:
    query = language_for(member, vote, link=True).query
    return [link_of(member, vote, url, member.code, query) for url in office.urls]
