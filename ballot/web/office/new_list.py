"""Parses an uploaded member list, and finds what the officer must clarify.

Until an officer has answered, nothing is saved: the page has the list, and sends it again.
"""

from __future__ import annotations

import base64
import csv
import io
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import msgspec
from litestar.datastructures import UploadFile
from litestar.exceptions import ClientException

from ballot.election.messages import VOTE
from ballot.files.lists.people import COLUMNS_MAX, People, PersonRow, read_people, weight_columns
from ballot.files.reading import FileError
from ballot.files.sheets.sheet import FIRST_ROWS, TooManyRows
from ballot.i18n.language import later, say, say_count
from ballot.office.database import Member, OfficeError
from ballot.office.members.columns import check_uses, with_uses
from ballot.office.members.language_column import HEADING as LANGUAGE
from ballot.office.members.language_column import with_languages
from ballot.office.members.member_list import (
    NUMBER,
    UPLOADED_NUMBER,
    members_of,
    shared_lines,
    totals,
)
from ballot.office.members.proxies import HEADING, with_number, with_proxies
from ballot.office.members.share_column import HEADING as SHARE
from ballot.office.members.share_column import with_shares
from ballot.web.base.forms import NO_NUMBER, Verbatim

MEMBERS_MAX = 100_000
"""For so many, the officers' process has the memory, and a backup can be restored."""
TABLE_BYTES_MAX = 2_000_000
"""A page has a list up to this size with all its columns, so that officers can choose others."""


class DoubtfulRows(msgspec.Struct, frozen=True):
    """Some rows of a list that may be no members."""

    about: Literal["hidden", "total"]
    question: str
    members: Sequence[Member]


class NewList(msgspec.Struct, frozen=True):
    """The members of a list, and how many lines have them.

    `hidden` has those whose rows a spreadsheet does not show. `shared` is about lines with several
    people.
    """

    members: Sequence[Member]
    lines: int
    hidden: Sequence[Member]
    shared: Sequence[str]

    def doubt(self, asked: str = "") -> DoubtfulRows | None:
        """Returns what to ask next. `asked` says what the last question was about."""
        if number := len(self.hidden):
            question = say_count(
                number, "{n} hidden row: leave it out?", "{n} hidden rows: leave them out?"
            )
            return DoubtfulRows("hidden", question, self.hidden)
        if asked not in ("total", "owners", "list") and (found := totals(self.members)):
            text = later(
                "“{name}” does not look like a name. Is it the total at the bottom of the list?"
            )
            return DoubtfulRows("total", say(text, name=found[0].name), found)
        return None

    def text(self) -> str:
        """Returns a table that `read_list` reads, with one line for each member."""
        text = io.StringIO()
        table = csv.writer(text, lineterminator="\n")
        # Numbers tell father and son apart.
        by_share = any(member.share for member in self.members)
        headings = [NUMBER, "name", "email", HEADING, LANGUAGE, UPLOADED_NUMBER]
        table.writerow([*headings, *([SHARE] if by_share else [])])
        table.writerows(
            [
                *(member.number, member.name, member.email),
                with_number(member.proxy.name, member.proxy.number) if member.proxy else "",
                member.language,
                member.member_id,
                *([f"{member.share / VOTE:.4f}"] if by_share else []),  # 1.250 would be unclear
            ]
            for member in self.members
        )
        return text.getvalue()


class ShareColumn(msgspec.Struct, frozen=True):
    """The place of the shares in a list, for `with_shares`."""

    column: str = ""
    decimal: str = ""


class _Table(msgspec.Struct, frozen=True, array_like=True):
    """A list as a page has it. Each row has its line, and a cell for each heading."""

    headings: tuple[str, ...]
    rows: list[tuple[int, list[str]]]
    hidden: frozenset[int] | None


def packed(people: People) -> str:
    """Returns a list as a field of a form, or nothing if it is too large for that."""
    if len(people.people) * len(people.headings) > TABLE_BYTES_MAX:
        return ""
    rows = [(line, [*cells.values()]) for line, cells in people.people]
    content = msgspec.msgpack.encode(_Table(people.headings, rows, people.hidden))
    return base64.urlsafe_b64encode(content).decode() if len(content) <= TABLE_BYTES_MAX else ""


def _unpacked(text: str) -> People:
    """Returns the list in a field of a form. Raises ValueError."""
    content = base64.urlsafe_b64decode(text)
    if len(content) > TABLE_BYTES_MAX:
        raise ValueError("too large")
    table = msgspec.msgpack.decode(content, type=_Table)
    if not table.rows or not 0 < len(table.headings) <= COLUMNS_MAX:
        raise ValueError("no table")
    rows = (PersonRow(n, dict(zip(table.headings, row, strict=True))) for n, row in table.rows)
    return People(Path("list"), table.headings, tuple(rows), table.hidden)


def table_of(content: bytes, name: str) -> People:
    """Returns the table in a file. Raises OfficeError."""
    suffix = Path(name).suffix[:10] or ".csv"
    with tempfile.TemporaryDirectory(prefix="ballot-") as folder:  # only its owner may read it
        file = Path(folder, f"list{suffix}")
        file.write_bytes(content)
        try:
            # Titles and headings are rows, too.
            return read_people(file, by_share=True, rows_max=MEMBERS_MAX + FIRST_ROWS)
        except TooManyRows:
            text = later("This list is too long. A vote can have at most {most} members.")
            raise OfficeError(say(text, most=MEMBERS_MAX)) from None
        except FileError as error:
            reason = str(error).replace(f"{file}: ", "It ").replace(f"{file}:", "Line ")
            raise OfficeError(say("This list cannot be read. {reason}", reason=reason)) from None


def read_list(
    content: bytes,
    name: str,
    notes: list[str],
    proxies_max: int = 0,
    shares: ShareColumn | None = None,
    present: Sequence[Member] = (),
) -> NewList:
    """Reads a file with a list: see `table_of` and `list_of`."""
    people = table_of(content, name).as_known((each.name, each.email) for each in present)
    return list_of(people, notes, proxies_max, shares, present)


def list_of(
    people: People,
    notes: list[str],
    proxies_max: int = 0,
    shares: ShareColumn | None = None,
    present: Sequence[Member] = (),
) -> NewList:
    """Reads a table. Raises OfficeError with a line for each wrong one, and AmbiguousNumber.

    `notes` gets sentences about it. `proxies_max` is for `with_proxies`. With `shares`, members
    have different numbers of votes. `present` are those who are members already: the numbers of new
    ones come after theirs. In a first list by share, an owner can have several lines.
    """
    check_uses(people, present)
    after = max((member.number for member in present), default=0)
    repeats = shares is not None and not present
    if (number := len(present) + len(people.people)) > MEMBERS_MAX:
        text = later("With this list, the vote would have {n} members, but the limit is {most}.")
        raise OfficeError(say(text, n=number, most=MEMBERS_MAX))
    members = [
        msgspec.structs.replace(member, number=after + member.number)
        for member in with_languages(people, members_of(people, repeats=repeats))
    ]
    is_sealed = any(member.code or member.old_codes for member in present)
    valid = [member for member in present if member.code or not is_sealed]
    members = with_proxies(people, members, proxies_max, valid, repeats=repeats)
    if shares is not None:
        members = with_shares(people, members, shares.column, shares.decimal)
    elif not (present and people.other_names is not None):  # a note would stop the addition
        used = {heading for heading, use in (people.chosen or {}).items() if use}
        text = later("The column “{name}” is not used, because each member has one vote.")
        notes += [say(text, name=name) for name in weight_columns(people) if name not in used]
    if people.hidden is None:
        text = later(
            "This file does not record which rows are hidden, so every row counts as a member. "
            "Save it as xlsx, or check the names."
        )
        notes.append(say(text))
    lines, hidden = [person.line for person in people.people], people.hidden or ()
    unseen = [member for member, line in zip(members, lines, strict=True) if line in hidden]
    return NewList(members, len(set(lines)), unseen, shared_lines(people))


class ListForm(msgspec.Struct, frozen=True):
    """A new list, as a file or as `text`.

    The `answer` to a question comes with what was `asked`, the numbers of the `doubtful` members,
    and each `note` about the file. Each `owner` is the number of the first of several lines that
    are one member. `table` is the list as it was uploaded, and `use` says what its columns are.

    - action: "add" if the list is for the end of the saved one. With an answer, `text` has both
    - guessed: whether the encoding of the file was a guess
    - is_saved: whether the saved list of this `revision` is an earlier reading of the same file
    """

    revision: int = NO_NUMBER
    action: str = ""
    guessed: bool = False
    is_saved: bool = False
    list: UploadFile | None = None
    text: Verbatim = Verbatim("")
    share_column: str = ""
    decimal: str = ""
    asked: str | None = None
    answer: str | None = None
    doubtful: str = ""
    note: tuple[str, ...] = ()
    owner: tuple[str, ...] = ()
    table: str = ""
    use: tuple[str, ...] = ()

    def uploaded(self) -> People | None:
        """Returns the list in `table` with the uses of its columns, or None without one."""
        if not self.table:
            return None
        try:
            people = _unpacked(self.table)
        except ValueError:
            raise ClientException(say("This page has no such option.")) from None
        choices = " ".join(self.use).split()
        return with_uses(people, choices) if choices else people

    def answered_text(self) -> str:
        """Returns the list in `text`. Without some rows, if that was the answer to a question."""
        if self.asked and self.answer is None:
            raise ClientException(say("This page has no such option."))
        numbers = {*self.doubtful.split()} if self.answer == "leave-out" else ()
        return "\n".join(
            line for line in self.text.split("\n") if line.partition(",")[0] not in numbers
        )
