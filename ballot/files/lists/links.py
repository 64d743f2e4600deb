"""The links file: a list of members, each with a voting code and personal links.

It has the lines and columns of the list, then `code`, `link` and `second link`, for any mail
program. After the first removal it has `old codes`, too: nobody else knows which code a member had
before, and lost removals must be repeated. Members who were removed keep their line, without code.
"""

import csv
import io
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import zip_longest
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from ballot.election.codes import normal_code
from ballot.files.lists.headings import is_plain_name
from ballot.files.lists.people import EMAIL, NAME, People, PersonRow
from ballot.files.name_finder import NameFinder
from ballot.files.reading import FileError, Problems
from ballot.files.sheets.cells import key as normal
from ballot.files.sheets.cells import without_formulas

CODE, LINK, SECOND_LINK, OLD_CODES = "code", "link", "second link", "old codes"
OWN_COLUMNS = (CODE, LINK, SECOND_LINK, OLD_CODES)

NAME_CHARS_MAX = 80
"""Of the name in the link of a proxy, which must fit into a QR code."""

_VOTE = re.compile(r"/vote/([^#?]+)[#?]")


class LinkedMember(msgspec.Struct, frozen=True):
    """A member with all codes, the newest one last. A removed member has no valid code."""

    cells: dict[str, str]
    codes: tuple[str, ...]
    removed: bool = False
    line: int = 0

    @property
    def old_codes(self) -> tuple[str, ...]:
        """The codes that are no longer valid."""
        return self.codes if self.removed else self.codes[:-1]


class Links(msgspec.Struct, frozen=True):
    """The content of a links file. `headings` are those of the list of members."""

    headings: tuple[str, ...]
    members: tuple[LinkedMember, ...] = ()

    @property
    def first_codes(self) -> list[str]:
        """The code that each member got first."""
        return [member.codes[0] for member in self.members]

    def removals(self) -> Iterator[list[tuple[str, str | None]]]:
        """Yields all removed codes, each with the one that replaced it.

        Each list must be carried out before the next one: a code can replace another one only if
        that one is valid. So a repetition of all removals gives nobody a second code.
        """
        histories = (zip_longest(member.old_codes, member.codes[1:]) for member in self.members)
        for step in zip_longest(*histories):
            pairs = [pair for pair in step if pair]
            for some in ([p for p in pairs if p[1]], [p for p in pairs if not p[1]]):
                if some:
                    yield some


def personal_link(site: str, election: str, code: str, query: str = "", name: str = "") -> str:
    """Returns the link with which a member votes. Browsers never send the part after `#`.

    `query` has the language of the page, as in `?lang=pl`. The link for a proxy has the `name` of
    the member, which the ballot page shows.
    """
    link = f"{site.rstrip('/')}/vote/{election}{query}#{code}"
    if len(name) > NAME_CHARS_MAX:
        name = f"{name[: NAME_CHARS_MAX - 1]}…"
    # Mail programs take a dot at the end for that of the sentence.
    return f"{link}&for={quote(name, safe='').replace('.', '%2E')}" if name else link


# ------------------------------------------------------------ reading and writing


def links_of(table: People, election: str) -> Links:
    """Returns the content of the links file of an election. Raises FileError."""
    problems = Problems(table.file)
    own = {name: table.column(name) or "" for name in OWN_COLUMNS}
    if missing := [name for name in OWN_COLUMNS[:2] if not own[name]]:
        raise FileError(table.file, None, f"the column {missing[0]!r} is missing")
    headings = tuple(name for name in table.headings if name not in own.values())
    if table.people and not any(
        row.cells.get(name) for row in table.people for name in own.values()
    ):
        problem = "has no codes, since they are removed when a vote is over; delete or rename it"
        raise FileError(table.file, None, problem)
    members, seen = [], dict[str, int]()
    for line, cells in table.people:
        found = _VOTE.search(cells[own[LINK]])
        if found and found[1] != election:
            problem = f"contains the links for {found[1]}, not for {election}"
            raise FileError(table.file, line, f"{problem}; each vote needs its own list and folder")
        old = cells.get(own[OLD_CODES], "").split()
        codes = [*old, *filter(None, [cells[own[CODE]]])]
        if not codes or any(normal_code(code) is None for code in codes):
            problems.add(line, "has no valid code; restore this line from a copy of the file")
        for code in codes:
            if (before := seen.setdefault(normal_code(code) or "", line)) != line:
                problems.add(line, f"has the same code as line {before}")
        given = {name: without_formulas(cells[name]) for name in headings}
        members.append(LinkedMember(given, tuple(codes), removed=not cells[own[CODE]], line=line))
    problems.check()
    return Links(headings, tuple(members))


def links_text(
    links: Links, election: str, sites: Sequence[str], queries: Sequence[str] = ()
) -> str:
    """Returns the text of a links file. `sites` are the addresses of one or two sites.

    `queries` has the language in the links of each member, such as `?lang=pl`.
    """
    shown = OWN_COLUMNS if any(links.removals()) else OWN_COLUMNS[:3]
    text = io.StringIO()
    table = csv.writer(text, lineterminator="\n")
    table.writerow([*map(without_formulas, links.headings), *shown])
    for number, member in enumerate(links.members):
        query = queries[number] if queries else ""
        code = "" if member.removed else member.codes[-1]
        urls = [personal_link(site, election, code, query) if code else "" for site in sites[:2]]
        old = " ".join(member.old_codes)
        own = dict(zip(OWN_COLUMNS, [code, *urls, *[""] * (2 - len(urls)), old], strict=True))
        given = [member.cells.get(name, "") for name in links.headings]
        table.writerow([*given, *(own[name] for name in shown)])
    return text.getvalue()


def text_without_codes(links: Links) -> str:
    """Returns the text of a links file that has its members, but none of their codes."""
    members = tuple(replace(member, codes=(), removed=True) for member in links.members)
    return links_text(replace(links, members=members), "", ())


# ------------------------------------------------------------ who is who


def with_members(links: Links, people: People, by: str, new_code: Callable[[], str]) -> Links:
    """Adds the people of a list who have no code yet. Raises FileError.

    People are the same if their cells in the column `by` are equal; without such a cell, if their
    whole lines are equal.
    """
    people, by = _in_columns_of(links, people, by)
    known = {_identity(member.cells, by, people.headings) for member in links.members}
    seen = dict[tuple[str, ...], int]()
    problems = Problems(people.file)
    added = []
    for line, cells in people.people:
        who = _identity(cells, by, people.headings)
        if (before := seen.setdefault(who, line)) != line:
            same = f"the same {by!r}" if len(who) == 1 else "the same values"
            problems.add(line, f"has {same} as line {before}; each member must appear only once")
        elif who in known:
            continue
        elif links.members and _may_be_known(cells, by, people.headings, known):
            text = (
                f"is new or changed, and not every member has a value for {by!r}"
                if by
                else "is new or changed"
            )
            text = f"{text}, so it is not clear whether this member already has a code"
            problems.add(line, f"{text}; use --by to choose a column that identifies each member")
        else:
            added.append(LinkedMember(cells, (new_code(),)))
    problems.check()
    headings = dict.fromkeys([*links.headings, *people.headings])
    return Links(tuple(headings), (*links.members, *added))


def not_listed(links: Links, people: People, by: str) -> list[LinkedMember]:
    """Returns the members with a code who are not on a list."""
    people, by = _in_columns_of(links, people, by)
    listed = {_identity(person.cells, by, people.headings) for person in people.people}
    return [m for m in links.members if _identity(m.cells, by, people.headings) not in listed]


def _in_columns_of(links: Links, people: People, by: str) -> tuple[People, str]:
    """Returns a list and `by` with the headings of the links, and without formulas.

    Raises FileError if a column is missing, or is one of the links file itself.
    """
    if taken := [name for name in people.headings if normal(name) in OWN_COLUMNS]:
        problem = f"the column {taken[0]!r} would appear twice in the links file; rename it"
        raise FileError(people.file, None, problem)
    names = {name: _same_heading(name, links.headings) for name in people.headings}
    by = _same_heading(by, (*links.headings, *people.headings))
    if by and by not in names.values():
        problem = f"the column {by!r}, which identifies each member, is missing"
        raise FileError(people.file, None, f"{problem}; choose another one with --by")
    known = ((one.cells.get(NAME, ""), one.cells.get(EMAIL, "")) for one in links.members)
    rows = tuple(
        PersonRow(line, {names[name]: without_formulas(cell) for name, cell in cells.items()})
        for line, cells in people.as_known(known).people
    )
    return People(people.file, tuple(names.values()), rows), by


def _same_heading(name: str, headings: Iterable[str]) -> str:
    """Returns the heading that differs at most in case and spaces, or the name itself."""
    return next((known for known in headings if normal(known) == normal(name)), name)


def _identity(cells: dict[str, str], by: str, headings: Iterable[str]) -> tuple[str, ...]:
    """Returns what tells a person from others: one cell, or the whole line with an empty text."""
    if by and (value := normal(cells.get(by, ""))):
        return (value,)
    return ("", *(normal(cells.get(name, "")) for name in headings))


def _may_be_known(
    cells: dict[str, str], by: str, headings: Iterable[str], known: set[tuple[str, ...]]
) -> bool:
    """Returns whether this may be a member whose line has changed: one of the two has no `by`."""
    if not by or not normal(cells.get(by, "")):
        return True
    return _identity({**cells, by: ""}, by, headings) in known


def without_members(
    links: Links, values: Sequence[str], by: str, new_code: Callable[[], str] | None
) -> Links:
    """Removes the codes of members, or replaces them. Raises ValueError for an unknown member.

    `values` are codes, or cells of the column `by`.
    """
    chosen = set[int]()
    finder = NameFinder((each.cells.get(by, ""), index) for index, each in enumerate(links.members))
    for value in values:
        wanted, code = normal(without_formulas(value)), normal_code(value)
        found = [
            index
            for index, member in enumerate(links.members)
            if normal(member.cells.get(by, "")) == wanted
            or (code is not None and code in map(normal_code, member.codes))
        ]
        if not found and is_plain_name(by):  # in a user name or number, punctuation matters
            found = finder.find(value)
        if len(found) != 1:
            number = f"{len(found)} members have" if found else "nobody has"
            raise ValueError(f"{number} the code or {by!r} {value[:80]!r}; nobody was removed")
        chosen.update(found)
    members = list(links.members)
    for index in chosen:
        member = members[index]
        if new_code is None:
            members[index] = replace(member, removed=True)
        elif member.removed:
            problem = (
                f"the member on line {member.line} has already been removed and cannot be given a "
                "new code"
            )
            raise ValueError(f"{problem}; nobody was removed")
        else:
            members[index] = replace(member, codes=(*member.codes, new_code()))
    return replace(links, members=tuple(members))
