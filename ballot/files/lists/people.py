"""Reads a list of people: any table whose first row names the columns, such as name and email."""

import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from ballot.files.lists.headings import email_qualifier, is_about_others, is_plain_name
from ballot.files.lists.voter_files import Voter, belenios_voters, helios_voter, older_helios_voters
from ballot.files.reading import HINT, FileError, Problems
from ballot.files.sheets.cells import key
from ballot.files.sheets.sheet import TooManyRows, read_sheets

EXPECTED = "a table whose first row names the columns, such as name,email"

NAME = "name"
EMAIL = "email"
Use = Literal["name", "email", "number", "share", "proxy", "language", ""]
"""What a column is used for."""
OWNER = re.compile(
    r"(?:(?:unit|flat|home|co)[ _-]?)?owners?|shareholders?"
    r"|(?:wohnungs|mit)?eigentümer(?:[/*:_]?in|\(in\))?|(?:co)?propriétaires?|propietari[oa]?"
    r"|propriet[aá]ri[oa]|cond[oô]mino|eigenaar|ägare|właściciel|vlastník|власник|المالك"
)
"""Headings above the names of owners."""
HIDDEN_SHOWN = 10
ACCENTED_SHOWN = 10
COLUMNS_MAX = 1_000
"""Several times more than membership programs export."""
CELLS_MAX = 10_000_000
"""Rows times columns: each person gets a cell for each heading, also if the line is shorter."""

_NAME = re.compile(
    r"(?:(?:full|first|last|given|family|member|sur|fore|vor|nach|familien)[ _-]?)*names?"
    r"|(?:member(?:ship)?|mitglieds?)?[ _-]*(?:id|nr\.?|number|nummer)"
    r"|nom|prénom|nombre|apellidos?|imię(?: i nazwisko)?|nazwisko(?: i imię)?"
)
"""The whole heading of a column that most lists have."""
_MARK = re.compile(r"[\W01xyn]?|yes|no|ja|nein|oui|non|s[ií]|tak|nie|true|false|wahr|falsch")
_IN_ADDRESS = r"[^\s,;:|<>()\[\]\"@]"
_AT = rf"(?<!{_IN_ADDRESS}){_IN_ADDRESS}*+@{_IN_ADDRESS}*+"  # takes no longer for long texts
_ADDRESS = re.compile(_AT)
_TWICE = re.compile(rf"({_AT})[^\w<@]*+<(?:mailto:)?\1>", re.IGNORECASE)
"""Mail programs write an address also in place of a missing name."""
_AROUND_NAME = " \t,;:|<>()[]\"'*\u2022-"
_NUMBERED = re.compile(r"\d+(?!\w)[\s.,;:|)]*")
_FIELD = re.compile(r"(?:to|b?cc|an|à|para|kopie):\s*", re.IGNORECASE)
"""Stands before the first name, if somebody copies the receivers of a mail."""
_SEPARATORS = re.compile(r"[\s;|\"]+")
_WEIGHT = re.compile(
    r"(?<![^\W_])(?:votes?|voting (?:rights?|power)|shares?|weights?|proxies"
    r"|stimm(?:en|rechte?|gewicht|zahl|enzahl)|[^\W_]*anteile?|gewicht(?:ung)?|aktien|vollmachten"
    r"|voix|tantièmes?|poids|actions|voti|millesimi|azioni|votos|acciones|peso)(?![^\W_])"
)
"""A heading under which members can have different weights. Only numbers below it count as some."""
_AROUND_WEIGHT = re.compile(
    r"\b(?:number|no|of|held|owned|total|voting(?! rights?| power)|anzahl|nombre|n[uú]mero|d[ei])\b"
    r"|[^\w ]"
)
"""The words that leave such a heading plain, as in "No. of shares held"."""
_VAGUE_WEIGHT = re.compile(r"\b(?:weights?|gewicht|poids|peso|proxies|vollmachten|actions)\b")
"""These can mean something else, such as the weight of a rower."""
_NUMBER = re.compile("[0-9][0-9.,'\N{RIGHT SINGLE QUOTATION MARK}/ \xa0]*")
_WEIGHTS_ALL_EQUAL = {"", "1"}
_NOBODY = f"does not list anyone; expected {EXPECTED}"
_NAME_COLUMNS = "add column headings on the first line, such as name,email"
_FEWER_COLUMNS = "delete the columns that a vote does not need"


class _TooLarge(FileError):
    """The list exceeds a limit, so trying another separator or sheet cannot help."""


class PersonRow(NamedTuple):
    """A line of the list, with a cell for each heading."""

    line: int
    cells: dict[str, str]


class ColumnMatch(NamedTuple):
    """The columns for one use. If the user should choose among `unclear`, `used` is a guess."""

    used: Sequence[str] = ()
    unclear: Sequence[str] = ()

    @property
    def first(self) -> str | None:
        """The column for a use that has only one, or None."""
        return self.used[0] if self.used else None


class People(NamedTuple):
    """A list of people. No two headings are equal.

    `hidden` has the lines that a spreadsheet does not show, or None if the file does not say it.
    `chosen` has the use of columns by heading, if somebody has said it. Then headings mean nothing.
    `repeated` has the headings that got a number because the file has them twice.
    `other_names` has, by line, the name in the other reading of a list without headings.
    `is_guessed` says that the file does not name its encoding, so accented letters can be wrong.
    """

    file: Path
    headings: tuple[str, ...]
    people: tuple[PersonRow, ...]
    hidden: frozenset[int] | None = frozenset()
    chosen: Mapping[str, Use] | None = None
    repeated: frozenset[str] = frozenset()
    other_names: Mapping[int, str] | None = None
    is_guessed: bool = False

    def as_known(self, members: Iterable[tuple[str, str]]) -> People:
        """Returns the list with the names of these members, given as name and address.

        A vote can have the line `a@x.org,ann,3` as "ann" or as "ann 3". Under the other name, this
        member would seem to be new, and get a second vote.
        """
        if not self.other_names:
            return self
        known = {(key(name or email), key(email)) for name, email in members}
        people = []
        for line, cells in self.people:
            email, other = cells[EMAIL], self.other_names.get(line, cells[NAME])
            is_known = (key(other or email), key(email)) in known
            people.append(PersonRow(line, {**cells, NAME: other} if is_known else cells))
        return self._replace(people=tuple(people))

    def as_written(self, heading: str) -> str:
        """Returns a heading without the number that makes it unique."""
        return heading.rpartition(" ")[0] if heading in self.repeated else heading

    def used_as(self, use: Use) -> list[str]:
        """Returns the headings for which somebody has chosen this use."""
        return [heading for heading, chosen in (self.chosen or {}).items() if chosen == use]

    def column(self, name: str) -> str | None:
        """Returns the heading with this name, whatever its case, or None."""
        return next((heading for heading in self.headings if key(heading) == key(name)), None)

    def has_only_marks(self, heading: str) -> bool:
        """Returns whether a column says only yes or no, and so names nobody."""
        return all(_MARK.fullmatch(key(person.cells[heading])) for person in self.people)

    def distinct(self, headings: Sequence[str]) -> list[str]:
        """Returns these columns without empty ones, and without copies of an earlier one."""
        by_cells = dict[tuple[str, ...], str]()
        for heading in headings:
            by_cells.setdefault(tuple(person.cells[heading] for person in self.people), heading)
        return [heading for cells, heading in by_cells.items() if any(cells)]

    def one_of(self, headings: Sequence[str]) -> ColumnMatch:
        """Returns the first of equally good columns. It is unclear if their cells differ."""
        rivals = self.distinct(headings)
        return ColumnMatch((rivals or headings)[:1], rivals if len(rivals) > 1 else ())

    @property
    def email_column(self) -> str | None:
        """The likeliest column with the members' email addresses, or None."""
        return self.email_match().first

    @property
    def fullest_email_column(self) -> str | None:
        """The column with most addresses under a heading about email, whoever they belong to."""
        named = (heading for heading in self.headings if email_qualifier(heading) is not None)
        return max(filter(self._addresses, named), key=self._addresses, default=None)

    def _addresses(self, heading: str) -> int:
        return sum("@" in person.cells[heading] for person in self.people)

    def email_match(self) -> ColumnMatch:
        """Returns the column with the members' email addresses.

        In many clubs, few members have one. So a plain heading wins however empty its column is,
        and the number of addresses only orders columns whose headings are equally good.
        """
        if self.chosen is not None:
            return ColumnMatch(self.used_as("email"))
        addresses = {heading: self._addresses(heading) for heading in self.headings}
        filled = sorted(filter(addresses.get, self.headings), key=lambda each: -addresses[each])
        qualifiers = {each: email_qualifier(self.as_written(each)) for each in self.headings}
        plain = [each for each in self.headings if qualifiers[each] == ""]
        if clear := [each for each in filled if each in plain]:
            return self.one_of(clear)
        # "Email" above yes and no records consent, so it is no rival of a column of addresses.
        plain = [
            each for each in plain if not (self.distinct([each]) and self.has_only_marks(each))
        ]
        named = [each for each in filled if qualifiers[each]]
        guessed = [each for each in filled if addresses[each] * 2 > len(self.people)]
        for candidates in (named, guessed):
            if own := [each for each in candidates if not is_about_others(each)]:
                # In a column of names, "Ann Lee <ann@x.org>" is certainly the member's address.
                if plain and not all(map(is_plain_name, own)):
                    return ColumnMatch(own[:1], [*plain, *own])
                return self.one_of(own)
        of_others = named or guessed
        if of_others and plain:
            return ColumnMatch(plain[:1])
        # A youth club may well write to parents, but only the user knows.
        return ColumnMatch(of_others[:1], of_others)

    def doubtful_cells(self) -> list[str]:
        """Returns cells that a wrong guess of the encoding garbles, with each of their accents."""
        found: dict[str, None] = {}
        letters: set[str] = set()
        for person in self.people if self.is_guessed else ():
            for cell in person.cells.values():
                accents = {letter for letter in cell if not letter.isascii()}
                if accents - letters or (accents and len(found) < ACCENTED_SHOWN):
                    found[cell] = None
                    letters |= accents
        return [*found]

    def about_hidden(self) -> list[str]:
        """Returns a sentence for who does not ask whether hidden people are members."""
        if self.hidden is None:
            text = "does not record which rows are hidden, so every row counts as a member"
            return [f"{self.file.name} {text}; save it as xlsx, or check the names"]
        lines = [str(person.line) for person in self.people if person.line in self.hidden]
        if not lines:
            return []
        text = (
            "the hidden row {} also counts as a member"
            if len(lines) == 1
            else "the hidden rows {} also count as members"
        )
        shown = ", ".join([*lines[:HIDDEN_SHOWN], *["..."] * (len(lines) > HIDDEN_SHOWN)])
        return [f"{self.file.name}: {text.format(shown)}; delete anyone who is not allowed to vote"]


def read_people(
    file: Path,
    notes: list[str] | None = None,
    *,
    by: str = "",
    by_share: bool = False,
    rows_max: int = sys.maxsize,
) -> People:
    """Reads a list of people. Raises FileError.

    `by` is the name of a column. If the first row has it, this row names the columns. `notes` gets
    sentences about what may surprise. `by_share`: somebody reads the column with shares. Reading
    stops with TooManyRows after `rows_max` rows or addresses.
    """
    found: list[People] = []
    problems: list[FileError] = []
    notes = [] if notes is None else notes
    guesses: list[str] = []
    try:
        for sheet in read_sheets(file, EXPECTED, guesses, with_hidden=True, rows_max=rows_max):
            rows = [row for row in sheet.each(1, sys.maxsize) if any(row[2])]
            rows = [row for row in rows if not HINT.fullmatch(row[1])]
            try:
                found.append(_people(file, rows, by, rows_max)._replace(hidden=sheet.hidden))
            except _TooLarge, TooManyRows:
                raise
            except FileError as error:
                problems.append(error)
            if sheet.name and found and len(found) + len(problems) > 1:
                problem = "has several sheets; save the one that lists the members as CSV"
                raise FileError(file, None, problem)
    except OSError as error:
        raise FileError(file, None, f"cannot be read: {error.strerror}") from None
    notes += guesses
    if not found:
        raise problems[0] if problems else FileError(file, None, _NOBODY)

    best = max(found, key=lambda people: len(people.headings))
    if not by_share:
        for name in weight_columns(best):
            notes.append(f"The column “{name}” is not used, because each member has one vote.")
    return best._replace(is_guessed=bool(guesses))


def weight_columns(people: People) -> list[str]:
    """Returns the headings above numbers that can be different numbers of votes."""
    return [name for name in weight_headings(people) if _has_weights(people, name)]


def weight_headings(people: People) -> list[str]:
    """Returns the headings of votes and shares, whatever stands below them."""
    return [name for name in people.headings if _WEIGHT.search(key(name))]


def likeliest_weights(people: People) -> list[str]:
    """Returns the columns that fit shares best. A clear heading wins, even above a faulty cell."""
    headings = weight_headings(people)
    numeric = weight_columns(people)
    plain = [
        heading
        for heading in headings
        if _WEIGHT.fullmatch(_AROUND_WEIGHT.sub("", key(people.as_written(heading))).strip())
        and any(_NUMBER.search(person.cells[heading]) for person in people.people)
    ]
    if all(_VAGUE_WEIGHT.search(key(heading)) for heading in plain):
        return people.distinct([*numeric, *plain]) or headings
    return people.distinct(
        [each for each in plain if each in numeric or not _VAGUE_WEIGHT.search(key(each))]
    )


def _has_weights(people: People, heading: str) -> bool:
    cells = {person.cells[heading].strip(" %") for person in people.people}
    return not cells <= _WEIGHTS_ALL_EQUAL and all(map(_NUMBER.fullmatch, cells - {""}))


def _people(file: Path, rows: Sequence[tuple[int, str, list[str]]], by: str, most: int) -> People:
    """Returns the people of a table, which has line, text and cells of each row.

    Raises FileError rather than taking a person for a heading.
    """
    if not rows:
        raise FileError(file, None, _NOBODY)
    filled_max = max(sum(map(bool, row)) for _, _, row in rows)
    titles = 0  # rows above the headings, which have one cell
    while filled_max > 1 and sum(map(bool, rows[titles][2])) == 1:
        titles += 1
    line, _, first = rows[titles]
    start = titles + 1
    width = max(i + 1 for i, cell in enumerate(first) if cell)
    if not _names_columns(first[:COLUMNS_MAX], [row for _, _, row in rows[start:]], by):
        if "@" in rows[0][1]:
            # One line can have thousands of people, each with an address once or twice.
            if sum(text.count("@") for _, text, _ in rows) > 2 * most:
                raise TooManyRows(file, most)
            return _without_headings(file, rows, by)
        if width <= COLUMNS_MAX:
            raise FileError(file, line, f"expected {EXPECTED}")
    if width > COLUMNS_MAX:
        text = f"has {width:,} columns, but the limit is {COLUMNS_MAX:,}"
        raise _TooLarge(file, None, f"{text}; {_FEWER_COLUMNS}")
    if (size := width * (len(rows) - start)) > CELLS_MAX:
        text = f"has {size:,} cells, but the limit is {CELLS_MAX:,}"
        raise _TooLarge(file, None, f"{text}; {_FEWER_COLUMNS}")
    headings, taken = list[str](), set[str]()
    for number, cell in enumerate(first[:width], start=1):
        name = cell or f"column {number}"
        headings.append(name if key(name) not in taken else f"{name} {number}")
        taken.add(key(headings[-1]))
    problems = Problems(file)
    people = []
    for line, _, row in rows[start:]:
        if any(row[width:]):
            problems.add(line, f"has more cells than there are headings on line {rows[titles][0]}")
        cells = [*row, *[""] * width][:width]
        people.append(PersonRow(line, dict(zip(headings, cells, strict=True))))
    problems.check()
    if not people:
        raise FileError(file, None, "has headings but does not list anyone")
    repeated = (name for name, cell in zip(headings, first, strict=False) if cell and name != cell)
    return People(file, tuple(headings), tuple(people), repeated=frozenset(repeated))


def _without_headings(file: Path, rows: Sequence[tuple[int, str, list[str]]], by: str) -> People:
    """Returns the people of a list without headings. Raises FileError."""
    # Where names identify members, all text beside an address stays part of the name. Else the
    # members of a running vote would seem to be new, and get a second code.
    keeps_names = key(by) == NAME
    people = _beside_addresses(file, rows, keeps_names=keeps_names)
    try:
        other = _beside_addresses(file, rows, keeps_names=not keeps_names)
    except FileError:
        return people
    names = {line: cells[NAME] for line, cells in people.people}
    others = {line: cells[NAME] for line, cells in other.people}
    return people._replace(other_names={n: name for n, name in others.items() if name != names[n]})


def _beside_addresses(
    file: Path, rows: Sequence[tuple[int, str, list[str]]], *, keeps_names: bool
) -> People:
    """Returns the people of lines such as "Ann Lee <a@x.org>; Bo Ruiz <b@x.org>".

    Each address is a person, whose name stands before it, or behind it in all of the line. Raises
    FileError with each line that has a text without an address: it could be one more person.
    """
    table = [row for _, _, row in rows]
    if not keeps_names and (weighted := belenios_voters(table)):
        voters = zip(rows, weighted, strict=True)
        listed = tuple(PersonRow(line, voter._asdict()) for (line, _, _), voter in voters)
        return People(file, Voter._fields, listed)
    of_helios: Sequence[Voter | None] = older_helios_voters(table) or ()
    of_helios = of_helios or [helios_voter(row) for row in table]
    problems, people = Problems(file), list[PersonRow]()
    for (line, given, _), voter in zip(rows, of_helios, strict=True):
        text = _TWICE.sub(r"<\1>", given).replace("mailto:", "")
        addresses = _ADDRESS.findall(text)
        in_brackets = "<" in text  # as mail programs write them; "Lee, Ann" is one name there
        *names, last = [_name(part, in_brackets) for part in _ADDRESS.split(text)]
        if last and names and not names[0] and not in_brackets:
            names, last = [*names[1:], last], ""
        if voter and (last or (names[0].startswith("password") and not keeps_names)):
            people.append(PersonRow(line, {EMAIL: voter.email, NAME: voter.name}))
            continue
        if last and len(addresses) == 1 and not in_brackets:
            problem = f"it is not clear whether {last[:80]!r} belongs to {addresses[0][:80]}"
            problems.add(line, f"{problem} or is another member; {_NAME_COLUMNS}")
        elif last:
            problems.add(
                line,
                f"{last[:80]!r} has no email address; to include members without one, "
                f"{_NAME_COLUMNS}",
            )
        for name, address in zip(names, addresses, strict=True):
            people.append(PersonRow(line, {EMAIL: address, NAME: name}))
    problems.check()
    return People(file, (EMAIL, NAME), tuple(people))


def _name(text: str, has_commas: bool) -> str:
    """Returns the name in a text between two addresses, without its number in the list."""
    name = _FIELD.sub("", text.strip(_AROUND_NAME))
    if number := _NUMBERED.match(name):
        name = name[number.end() :]
    words = _SEPARATORS.split(name if has_commas else name.replace(",", " "))
    return " ".join(words).strip(_AROUND_NAME) if any(map(str.isalnum, name)) else ""


def _names_columns(first: Sequence[str], others: Sequence[Sequence[str]], by: str) -> bool:
    """Returns whether a row has headings, and is no person."""
    has_address = any("@" in cell for cell in first)  # then "owner" is the role of a person
    for column, cell in enumerate(map(key, first)):
        is_plain = is_plain_name(first[column]) and cell not in ("first", "last")  # also surnames
        is_person = not has_address and (OWNER.fullmatch(cell) or is_plain)
        is_name = cell and (cell == key(by) or _NAME.fullmatch(cell) or is_person)
        is_email = "@" not in cell and email_qualifier(first[column]) is not None
        if not (is_name or is_email):
            continue
        below = [row[column] for row in others if column < len(row) and row[column]]
        if is_name and cell not in map(key, below):
            return True
        if is_email and any("@" in each for each in below):
            return True
    return False
