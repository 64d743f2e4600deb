"""The officers' page of the members before sealing: it reads a new list, and asks about it.

A draft's first list is saved at once, unless its letters may be misread. Any other list stays in
the page until the officer has confirmed it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import msgspec
from litestar import Response

from ballot.files.lists.people import People
from ballot.files.sheets.decimals import AmbiguousNumber
from ballot.i18n.language import languages, later, say, say_count
from ballot.i18n.numbers import exact, listing, whole_number
from ballot.office.actions import LOOK_AGAIN
from ballot.office.database import Member, OfficeError
from ballot.office.draft.form import limit_of
from ballot.office.members.columns import USES, ListColumn, UnclearColumns, columns_of
from ballot.office.members.duplicates import listed_twice, names_of, without_emails
from ballot.office.members.member_list import number_columns, person_of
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
    is_added: bool = False
    is_guessed: bool = False

    @property
    def choices(self) -> str:
        """The uses of all columns, as a field of a form."""
        return " ".join(f"{each.place}:{each.use}" for each in self.columns)

    def notes(self) -> list[str]:
        """Returns a sentence on the filled columns that are not used, if there are any."""
        unused = [say("“{text}”", text=visible(c.heading[:80])) for c in self.columns if not c.use]
        shown = [*unused[:UNUSED_SHOWN], *["…"] * (len(unused) > UNUSED_SHOWN)]
        return [say("Unused columns: {names}.", names=listing(shown))] if unused else []


class Unconfirmed(msgspec.Struct, frozen=True):
    """A list that is not saved yet. `text` has it for a form, and `changes` are sentences."""

    text: str
    changes: Sequence[str]
    accents: str
    drops_members: bool


def list_page(
    visit: Visit,
    problem: str = "",
    notes: Sequence[str] = (),
    new: Sequence[Member] = (),
    lines: int = 0,
    typed: ListForm | None = None,
    page: int = 1,
    upload: Upload | None = None,
    unconfirmed: Unconfirmed | None = None,
) -> Response[Any]:
    """Returns the page with the present list, or with the preview of a new one.

    `typed` is a refused form, which the officer can correct.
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
        no_emails=without_emails(members),
        unconfirmed=unconfirmed,
        proxies=by_proxy(members),
        spoken={each.language: _name(each.language) for each in members if each.language},
        shares={m.number: exact(votes(m.share)) for m in members[pages.rows] if m.share},
        sum=total_of(members) if vote.paper.shares and members else "",
        is_new=bool(new),
        lines=lines,
        typed=typed or ListForm(),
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

    def __init__(self, visit: Visit, form: ListForm, saved: Sequence[Member]) -> None:
        self._form, self._most = form, limit_of(visit.vote.paper.proxies)
        self._present = saved if form.action == "add" and form.asked is None else ()
        self._shares = None
        if visit.vote.paper.shares:
            heading = form.share_column if form.asked is None else ""
            self._shares = ShareColumn(heading, form.decimal[:1])
        self.notes = [*form.note]
        self.upload: Upload | None = None
        self.is_guessed = form.guessed
        self.has_numbers = False
        """Whether the list tells members with the same name and address apart."""

    def read(self, content: bytes, name: str) -> NewList:
        """Returns all members, after the officer's answer. Raises what `list_of` raises."""
        form, shares = self._form, self._shares
        people = form.uploaded()
        if people is not None:
            self.upload = self._upload(people)
        if people is None or form.asked is not None:
            people = table_of(content, name)
            people = people.as_known((each.name, each.email) for each in self._present)
            self.is_guessed |= people.is_guessed
        if form.asked is not None:  # the list in `text` has a point before decimals
            shares = shares and ShareColumn()
        else:
            self.upload = self.upload or self._upload(people)
            self.notes += self.upload.notes()
            self.has_numbers = bool(number_columns(people))
        new = list_of(people, self.notes, self._most, shares, self._present)
        if self._present:
            return self._after_present(new)
        if form.asked != "owners" or form.answer != "add":
            return new
        text = msgspec.structs.replace(new, members=as_owners(new.members, {*form.owner})).text()
        added = read_list(text.encode(), "list.csv", [], self._most, shares)
        return msgspec.structs.replace(added, lines=new.lines)

    def _after_present(self, new: NewList) -> NewList:
        """Returns the saved members and the new ones. Raises OfficeError."""
        known = {(person_of(each), each.member_id) for each in self._present}
        for member in new.members:
            # With shares, it can be one more flat of an owner, which the page asks about.
            if (person_of(member), member.member_id) in known and not self._shares:
                raise OfficeError(say("{name} is already on the list.", name=member.name))
        members, lines = [*self._present, *new.members], len(self._present) + new.lines
        return msgspec.structs.replace(new, members=members, lines=lines)

    def _upload(self, people: People) -> Upload:
        form = self._form
        columns = columns_of(people, self._shares.column if self._shares else None)
        is_added = form.action == "add"
        return Upload(columns, packed(people), form.decimal[:1], is_added, self.is_guessed)


async def new_list(visit: Visit, form: ListForm) -> Response[Any]:
    """Saves the list of a vote that is not sealed, or asks about it first."""
    content, name = form.answered_text().encode(), "list.csv"
    if form.list is not None:
        content, name = await form.list.read(), form.list.filename
    visit.vote = visit.store.vote(visit.vote.key) or visit.vote  # after the wait for the form
    saved = visit.store.members(visit.vote.key)
    is_current = form.revision == visit.vote.revision
    is_confirmed = (form.asked, form.answer) == ("list", "save")
    reader, is_saved = _ListReader(visit, form, saved), form.is_saved and is_current
    try:
        new = await asyncio.to_thread(reader.read, content, name)
        members = _with_marks(new.members, saved)
        notes = [*dict.fromkeys([*reader.notes, *new.shared])]  # an answer brings the earlier ones
        doubt, owners = new.doubt(form.asked or ""), list[list[Member]]()
        if not doubt and visit.vote.paper.shares:
            if without := [m for m in members if not m.share]:
                text = later("{name} has no share. Add one to the list.")
                raise OfficeError(say(text, name=without[0].name))
            owners = same_people(members) if form.asked not in ("owners", "list") else []
    except (OfficeError, AmbiguousNumber) as error:
        typed = form if form.asked is None else None
        problem = str(error)
        if isinstance(error, UnclearColumns) and reader.upload and reader.upload.table:
            problem = error.questions + " " + say("Choose below.")
        if isinstance(error, AmbiguousNumber):
            text = later("{reason} Alternatively, choose the decimal separator below.")
            problem = say(text, reason=problem)
        return list_page(visit, problem, typed=typed, upload=reader.upload)

    accents = _accented(members) if reader.is_guessed else []
    is_first = (is_saved or not saved) and not accents and form.asked != "list"
    # Programs send lists with member numbers, and answer no question about owners.
    is_clear = not doubt and (not owners or reader.has_numbers or bool(form.asked))
    saves = is_clear and (is_first or (is_confirmed and is_current))
    problem = say(LOOK_AGAIN) if is_confirmed and not is_current else ""
    if saves:
        try:
            _save(visit, members, is_added=form.action == "add")
        except OfficeError as error:  # such as a full disk: the page keeps the list
            saves, problem = False, str(error)

    if doubt or owners:
        return visit.page(
            "office_doubt.html",
            steps=steps(1),
            doubt=doubt,
            owners=[(group[0], [exact(votes(each.share)) for each in group]) for group in owners],
            text=new.text(),
            notes=notes,
            upload=reader.upload,
            is_added=form.action == "add",
            is_guessed=reader.is_guessed,
            is_saved=saves or is_saved,
        )
    if saves and is_confirmed:
        return visit.go(f"?read={visit.vote.revision}")

    if saves:
        return list_page(visit, "", notes, members, new.lines, upload=reader.upload)
    unconfirmed = _unconfirmed(new, saved, accents)
    page = whole_number(form.answer or "") or 1  # the buttons that turn the pages
    return list_page(
        visit, problem, notes, members, new.lines, None, page, reader.upload, unconfirmed
    )


def _with_marks(members: Sequence[Member], saved: Sequence[Member]) -> list[Member]:
    """Marks the addresses as wrong that the saved list marks, since no table can say that."""
    wrong = {person_of(each) for each in saved if each.wrong}
    return [
        msgspec.structs.replace(each, wrong=True) if wrong and person_of(each) in wrong else each
        for each in members
    ]


def _accented(members: Sequence[Member]) -> list[Member]:
    """Returns those whom a wrong encoding can garble. Names with signs such as £ are first."""
    found = [each for each in members if not (each.name + each.email).isascii()]
    return sorted(found, key=lambda each: all(c.isascii() or c.isalpha() for c in each.name))


def _unconfirmed(new: NewList, saved: Sequence[Member], accents: Sequence[Member]) -> Unconfirmed:
    before, after = ({*map(person_of, members)} for members in (saved, new.members))
    gone = [each for each in saved if person_of(each) not in after]
    added = [each for each in new.members if person_of(each) not in before]
    changes = []
    if gone:
        changes.append(
            say_count(
                len(gone),
                "{n} member of the saved list would be removed: {names}",
                "{n} members of the saved list would be removed: {names}",
                names=names_of(gone),
            )
        )
    if saved and added:
        changes.append(say("New on the list: {names}", names=names_of(added)))
    return Unconfirmed(new.text(), changes, names_of(accents) if accents else "", bool(gone))


def _save(visit: Visit, members: Sequence[Member], *, is_added: bool) -> None:
    """Replaces the list, unless the vote has changed during this request. Raises OfficeError."""
    vote, store = visit.vote, visit.store
    ended = vote.ended_proxies if is_added else ()
    with store.change():
        by = visit.officer.name
        changed = store.edit(vote.key, vote.revision, members_by=by, ended_proxies=ended)
        store.replace_members(vote.key, members)
    visit.vote = changed
