"""The officers' page of the members before sealing: it reads a new list, and asks about it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import msgspec
from litestar import Response

from ballot.files.lists.people import People
from ballot.files.sheets.decimals import AmbiguousNumber
from ballot.i18n.language import languages, later, say
from ballot.i18n.numbers import exact, listing
from ballot.office.database import Member, OfficeError
from ballot.office.draft.form import limit_of
from ballot.office.members.columns import USES, ListColumn, UnclearColumns, columns_of
from ballot.office.members.duplicates import listed_twice
from ballot.office.members.member_list import number_columns
from ballot.office.members.owners import as_owners, same_people
from ballot.office.members.proxies import by_proxy
from ballot.office.members.share_column import total as total_of
from ballot.report.names import visible
from ballot.report.shares import votes
from ballot.web.office.context import Visit
from ballot.web.office.home import steps
from ballot.web.office.new_list import (
    ListForm,
    NewList,
    ShareColumn,
    list_of,
    packed,
    read_list,
    table_of,
)

ROWS_MAX = 200
"""Members on one page."""
UNUSED_SHOWN = 20
"""So many headings of columns that are not used stand in one sentence."""


class Pagination(msgspec.Struct, frozen=True):
    """The pages of a long list, of which one is shown. They count from 1."""

    shown: int
    last: int

    @classmethod
    def of(cls, rows: int, wanted: int) -> Pagination:
        """Returns the page of so many rows that is nearest to the wanted one."""
        last = max(1, -(-rows // ROWS_MAX))
        return cls(min(max(1, wanted), last), last)

    @property
    def rows(self) -> slice:
        """The rows of the page that is shown."""
        return slice((self.shown - 1) * ROWS_MAX, self.shown * ROWS_MAX)


class Upload(msgspec.Struct, frozen=True):
    """A list as an officer has sent it. `table` has it for a form, unless it is too large."""

    columns: Sequence[ListColumn]
    table: str
    decimal: str

    @property
    def choices(self) -> str:
        """The uses of all columns, as a field of a form."""
        return " ".join(f"{each.place}:{each.use}" for each in self.columns)

    def notes(self) -> list[str]:
        """Returns a sentence on the filled columns that are not used, if there are any."""
        unused = [say("“{text}”", text=visible(c.heading[:80])) for c in self.columns if not c.use]
        shown = [*unused[:UNUSED_SHOWN], *["…"] * (len(unused) > UNUSED_SHOWN)]
        return [say("Unused columns: {names}.", names=listing(shown))] if unused else []


def list_page(
    visit: Visit,
    problem: str = "",
    notes: Sequence[str] = (),
    new: Sequence[Member] = (),
    lines: int = 0,
    text: str = "",
    page: int = 1,
    upload: Upload | None = None,
) -> Response[Any]:
    """Returns the page with the present list, or with the preview of a new one.

    `text` has pasted lines that the officer can correct.
    """
    vote = visit.vote
    members = new or visit.store.members(vote.key)
    pages = Pagination.of(len(members), page)
    return visit.page(
        "office_list.html",
        steps=steps(1),
        total=len(members),
        rows=members[pages.rows],
        pages=pages,
        twice=listed_twice(members),
        proxies=by_proxy(members),
        spoken={each.language: _name(each.language) for each in members if each.language},
        shares={m.number: exact(votes(m.share)) for m in members[pages.rows] if m.share},
        sum=total_of(members) if vote.paper.shares and members else "",
        is_new=bool(new),
        lines=lines,
        text=text,
        notes=notes,
        problem=problem,
        upload=upload,
        uses={use: say(name) for use, name in USES.items() if use != "share" or vote.paper.shares},
    )


def _name(language: str) -> str:
    """Returns the name of a language, or its code if this site does not have it any more."""
    known = languages().get(language)
    return known.name if known else language


class _ListReader:
    """Reads the list of one form. After an error, `upload` still has its columns."""

    def __init__(self, visit: Visit, form: ListForm) -> None:
        self._form, self._most = form, limit_of(visit.vote.paper.proxies)
        self._shares = None
        if visit.vote.paper.shares:
            heading = form.share_column if form.asked is None else ""
            self._shares = ShareColumn(heading, form.decimal[:1])
        self.notes = [*form.note]
        self.upload: Upload | None = None
        self.has_numbers = False
        """Whether the list tells members with the same name and address apart."""

    def read(self, content: bytes, name: str) -> NewList:
        """Returns the members, after the officer's answer. Raises what `list_of` raises."""
        form, shares = self._form, self._shares
        people = form.uploaded()
        if people is not None:
            self.upload = self._upload(people)
        if people is None or form.asked is not None:
            people = table_of(content, name, self.notes)
        if form.asked is not None:  # the list in `text` has a point before decimals
            shares = shares and ShareColumn()
        else:
            self.upload = self.upload or self._upload(people)
            self.notes += self.upload.notes()
            self.has_numbers = bool(number_columns(people))
        new = list_of(people, self.notes, self._most, shares)
        if form.asked != "owners" or form.answer != "add":
            return new
        text = msgspec.structs.replace(new, members=as_owners(new.members, {*form.owner})).text()
        added = read_list(text.encode(), "list.csv", [], self._most, shares)
        return msgspec.structs.replace(added, lines=new.lines)

    def _upload(self, people: People) -> Upload:
        columns = columns_of(people, self._shares.column if self._shares else None)
        return Upload(columns, packed(people), self._form.decimal[:1])


async def new_list(visit: Visit, form: ListForm) -> Response[Any]:
    """Saves the list of a vote that is not sealed, or asks about it first."""
    content, name = form.answered_text().encode(), "list.csv"
    if form.list is not None:
        content, name = await form.list.read(), form.list.filename
    reader, revision = _ListReader(visit, form), form.revision
    try:
        new = await asyncio.to_thread(reader.read, content, name)
        notes = [*dict.fromkeys([*reader.notes, *new.shared])]  # an answer brings the earlier ones
        doubt, owners = new.doubt(form.asked or ""), list[list[Member]]()
        if not doubt and visit.vote.paper.shares:
            if without := [m for m in new.members if not m.share]:
                text = later("{name} has no share. Add one to the list.")
                raise OfficeError(say(text, name=without[0].name))
            owners = same_people(new.members) if form.asked != "owners" else []
        # Programs send lists with member numbers, and answer no question about owners.
        if not doubt and (not owners or reader.has_numbers or form.asked):
            revision = _save(visit, revision, new.members)
    except (OfficeError, AmbiguousNumber) as error:
        pasted = form.text if form.asked is None else ""
        problem = str(error)
        if isinstance(error, UnclearColumns) and reader.upload and reader.upload.table:
            problem = error.questions + " " + say("Choose below.")
        if isinstance(error, AmbiguousNumber):
            text = later("{reason} Alternatively, choose the decimal separator below.")
            problem = say(text, reason=problem)
        return list_page(visit, problem, text=pasted, upload=reader.upload)
    if not doubt and not owners:
        notes += new.notes
        return list_page(visit, "", notes, new.members, new.lines, upload=reader.upload)
    return visit.page(
        "office_doubt.html",
        steps=steps(1),
        doubt=doubt,
        owners=[(group[0], [exact(votes(each.share)) for each in group]) for group in owners],
        text=new.text(),
        revision=revision,
        notes=notes,
        upload=reader.upload,
    )


def _save(visit: Visit, revision: int, members: Sequence[Member]) -> int:
    """Replaces the list, and returns the new revision. Raises OfficeError."""
    key, store = visit.vote.key, visit.store
    with store.change():
        changed = store.edit(key, revision, members_by=visit.officer.name, ended_proxies=())
        store.replace_members(key, members)
    visit.vote = changed
    return changed.revision
