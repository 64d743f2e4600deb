"""The list of voters: `ballot create`, `ballot add-voters` and `ballot remove-voters`.

Members with personal links have codes, and only the links file knows whose they are. So this file
is written before the first command. Each run sends all its codes and removals again: what the
cluster has already, it skips. So a run that died half-way is completed by the next one.
"""

from __future__ import annotations

import argparse
import asyncio
import shlex
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from msgspec.structs import replace

from ballot.cli.command_line import ConsoleError
from ballot.cli.console import (
    COMMAND_SECONDS,
    KEY_HELP,
    ConsoleSession,
    checked,
    connects,
    print_notes,
)
from ballot.cli.links_file import LINKS, find_links, locked, write_links
from ballot.cli.web import node_file
from ballot.cluster.node import site_addresses
from ballot.cluster.topology import LOOPBACK
from ballot.election import messages as m
from ballot.election.codes import code_hashes
from ballot.election.edition import with_edition
from ballot.election.vote import Vote
from ballot.files.lists.headings import is_about_others
from ballot.files.lists.links import (
    CODE,
    LinkedMember,
    Links,
    links_of,
    links_text,
    not_listed,
    with_members,
    without_members,
)
from ballot.files.lists.people import People, PersonRow, read_people
from ballot.files.sheets.cells import key as cell_key
from ballot.i18n.local_time import time_text
from ballot.i18n.numbers import count
from ballot.office.draft.election_file import (
    FILE_EXAMPLE,
    BadFile,
    PaperFile,
    read_election_file,
    read_voters,
)
from ballot.office.draft.seal_warnings import about_seats
from ballot.office.members.duplicates import rows_listed_twice
from ballot.office.members.language_column import language_match, spoken, unknown
from ballot.office.sealing import CODES_IN_COMMAND, random_code
from ballot.report.conditions import rules_without_effect
from ballot.report.names import printable

ADD_HELP = """If the vote uses personal links, FILE is a list of the new members. Their links are
added to the links file. Members who already have a link keep it."""

REMOVE_HELP = """examples:
  ballot remove-voters lake/board ann@example.org               Ann can no longer vote
  ballot remove-voters lake/board ann@example.org --new-code    Ann has lost her link

Removing a member also discards their ballot. With --new-code, the member must vote again with the
new link. Without MEMBER, the command reapplies all earlier removals. Do this after
`ballot recover`, which can lose the most recent ones."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of the commands of this module."""
    create, more, remove = (parsers[name] for name in ("create", "add-voters", "remove-voters"))
    connects(create, _create, FILE_EXAMPLE)
    create.add_argument("file", type=Path, metavar="FILE", help="the election file (YAML)")
    connects(more, _add_voters, ADD_HELP)
    more.add_argument("key", metavar="KEY", help=KEY_HELP)
    about = (
        'the voters to add: one credential per line, a table with a "code" column, or a list of '
        "members"
    )
    more.add_argument("file", type=Path, metavar="FILE", help=about)
    connects(remove, _remove_voters, REMOVE_HELP)
    remove.add_argument("key", metavar="KEY", help=KEY_HELP)
    about = "the email address or code of a member to remove"
    remove.add_argument("members", nargs="*", metavar="MEMBER", help=about)
    about = "revoke these members' links and give them new ones"
    remove.add_argument("--new-code", action="store_true", help=about)
    about = "the column that identifies each member (default: the column of email addresses)"
    for parser in (create, more, remove):
        parser.add_argument("--by", default="", metavar="COLUMN", help=about)
    for parser, folder in ((more, "the same folder as FILE"), (remove, "the current folder")):
        about = f"the links file written by `ballot create` (default: look in {folder})"
        parser.add_argument("--links", type=Path, metavar="FILE", help=about)


# ------------------------------------------------------------ create


async def _create(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    notes: list[str] = []
    refusals: list[str] = []
    file = read_election_file(arguments.file, notes, refusals)
    if isinstance(file, PaperFile):
        await _create_paper(session, arguments, file, notes, refusals)
        return
    if refusals:
        raise BadFile(refusals[0])

    voters = _voters(arguments.file.parent / file.voters, notes) if file.voters else []
    (definition,) = await session.elections.in_newest_edition(
        [file.with_flags().definition()], timeout=COMMAND_SECONDS
    )
    session.warn([*notes, *_about_questions([definition])])
    try:
        done = await session.command(m.CreateElection, file.key, definition=definition)
        if voters:
            done = await _send_voters(session, file.key, voters)
    except ConsoleError as error:
        more = (
            f". Some voters may be missing; to add them, run: ballot add-voters {file.key} "
            f"{file.voters}"
        )
        raise ConsoleError(f"{error}{more if voters else ''}") from None
    who = count(len(voters), "voter") if voters else "anyone can vote"
    session.show(done, f"created {file.key}: {who}; next: ballot open {file.key}")


async def _create_paper(
    session: ConsoleSession,
    arguments: argparse.Namespace,
    file: PaperFile,
    notes: list[str],
    refusals: Sequence[str],
) -> None:
    """Creates all questions, and gives each member a code."""
    definitions, before = await _new_questions(session, file, refusals)
    notes += _about_questions(definitions.values())
    people = read_people(arguments.file.parent / file.people, notes, by=arguments.by)
    session.warn([*notes, *people.about_hidden(), *_language_notes(people)])
    await _confirm_accents(people, session.warn, ask=not arguments.json)
    path = people.file.with_name(people.file.stem + LINKS)
    by = arguments.by or _default_column(
        people, ask=not arguments.json and not path.exists(), warn=session.warn
    )
    several = len(definitions) > 1
    title = file.title if several else ""
    if before is None:
        _check_times(definitions)
    node = node_file(arguments.config, arguments.run_dir)
    for definition in definitions.values():  # before anything is written
        checked(await session.elections.check_versions(definition, timeout=COMMAND_SECONDS))
    sites = site_addresses(node)
    with locked(path.parent):
        links = Links(people.headings)
        if path.exists():
            links = links_of(read_people(path, by=CODE), file.key)
        if before is None and (others := not_listed(links, people, by)):
            raise ConsoleError(
                f"{path}:{others[0].line}: this line has a code for someone who is not in "
                f"{people.file}; add the member to that file, or delete the links file if no links "
                "have been sent yet"
            )
        after = with_members(links, people, by, random_code)
        if not arguments.by:
            _check_no_second_code(path, links, after, by)
        links = after
        write_links(path, _links_text(links, file.key, sites))
    session.warn(_linked_twice(path, links))
    codes = code_hashes(links.first_codes)
    paper = before or m.Paper(file.key, tuple(definitions), len(codes), m.roll_hash(codes), title)
    for key, definition in definitions.items():
        if await session.find(key) is None:
            await session.command(
                m.CreateElection, key, definition=replace(definition, paper=paper)
            )
    done = await _send_codes(session, paper, path, links)
    questions = f"{count(len(definitions), 'question')}, " if several else ""
    vote = Vote(definitions.values())
    next_ = f"next: ballot open {file.key}"
    if vote.opens:
        opens = time_text(vote.opens, vote.time_zone)
        next_ = f"it opens automatically at {opens}, or earlier with: ballot open {file.key}"
    session.notes += _about_addresses(sites)
    session.show(
        done,
        f"created {file.key}: {questions}{count(len(links.members), 'member')}; {next_}",
        f"{path} contains a personal link for each member. Anyone with a link can vote, so keep "
        "the file secret and send each member only their own link",
        *_about_addresses(sites),
    )


async def _new_questions(
    session: ConsoleSession, file: PaperFile, refusals: Sequence[str]
) -> tuple[dict[str, m.Definition], m.Paper | None]:
    """Returns the questions of a file, and the paper that an earlier run has created, if any.

    A vote that exists keeps its edition, and is spared the `refusals`. Raises ConsoleError.
    """
    plain = file.definitions()
    flagged = file.with_flags().definitions()
    stored = {key: found for key in plain if (found := await session.find(key)) is not None}
    if not stored:
        if refusals:
            raise BadFile(refusals[0])
        newest = await session.elections.in_newest_edition(
            [*flagged.values()], timeout=COMMAND_SECONDS
        )
        return dict(zip(flagged, newest, strict=True)), None

    first = next(iter(stored.values()))
    questions = {key: with_edition(flagged[key]) for key in flagged} if first.edition else plain
    title = file.title if len(questions) > 1 else ""
    for key, found in stored.items():
        paper = found.paper
        is_same = paper and (paper.questions, paper.title) == (tuple(questions), title)
        wanted = replace(questions[key], paper=paper)
        if not is_same or m.definition_hash(found) != m.definition_hash(wanted):
            raise ConsoleError(f"{key} already exists with different settings; choose a new key")
    return questions, first.paper or None


def _about_questions(questions: Iterable[m.Definition]) -> list[str]:
    """Returns what may surprise about the seats and the rules of these questions."""
    notes = []
    for definition in questions:
        contest = definition.contest
        texts = [*rules_without_effect(contest), *about_seats(contest)]
        notes += [f"{definition.title!r}: {text}" for text in texts]
    return notes


def _check_times(definitions: dict[str, m.Definition]) -> None:
    """Raises ConsoleError before anything is written, if the election would never be open."""
    for definition in definitions.values():
        if definition.closes and definition.closes <= time.time() * 1000:
            closes = time_text(definition.closes, definition.time_zone or "")
            raise ConsoleError(f"the closing time {closes} is in the past")


async def _confirm_accents(people: People, warn: Callable[[list[str]], None], *, ask: bool) -> None:
    """Shows the names that a guessed encoding may have garbled, and asks on a terminal.

    A script cannot answer, so it continues. Raises ConsoleError if the answer is not yes.
    """
    cells = people.doubtful_cells()
    if not cells:
        return
    warn([f"{people.file}: check the accents in {', '.join(f'“{cell}”' for cell in cells)}"])
    if not (ask and all(each is not None and each.isatty() for each in (sys.stdin, sys.stderr))):
        return

    print("Are these names spelled correctly? [y/N] ", end="", file=sys.stderr, flush=True)
    # A blocking read would stall the connection to the server, and delay Ctrl-C until the answer.
    loop = asyncio.get_running_loop()
    has_answer = asyncio.Event()
    loop.add_reader(sys.stdin, has_answer.set)
    try:
        await has_answer.wait()
    finally:
        loop.remove_reader(sys.stdin)

    if sys.stdin.readline().strip().casefold() not in ("y", "yes"):
        raise ConsoleError(
            f'nothing was saved; save {people.file} as xlsx or "CSV UTF-8", and try again'
        )


# ------------------------------------------------------------ later changes


async def _add_voters(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    key, file, notes = arguments.key, arguments.file, list[str]()
    questions = await session.questions(key)
    if (paper := Vote(questions.values()).paper) is None:
        voters = _voters(file, notes)
        session.warn(notes)
        done = await _send_voters(session, key, voters)
        session.show(done, f"{count(len(voters), 'voter')} from {file} can vote in {key}")
        return
    people = read_people(file, notes, by=arguments.by)
    session.warn([*notes, *people.about_hidden(), *_language_notes(people)])
    await _confirm_accents(people, session.warn, ask=not arguments.json)
    path = arguments.links or find_links(file.parent, paper.key)
    sites = site_addresses(node_file(arguments.config, arguments.run_dir))
    with locked(path.parent):
        links, by = _links_and_column(session, path, paper.key, arguments.by)
        after = with_members(links, people, by, random_code)
        if not arguments.by:
            _check_no_second_code(path, links, after, by)
        unlisted = not_listed(links, people, by)
        removed = sum(member.removed and member not in unlisted for member in links.members)
        await _check_not_closed(session, paper)
        write_links(path, _links_text(after, paper.key, sites))
    session.warn(_linked_twice(path, after, known=len(links.members)))
    done = await _send_codes(session, paper, path, after)
    new = len(after.members) - len(links.members)
    lines = [f"{file} contains no new members for {paper.key}"]
    if new:
        text = f"{count(new, 'new member')} from {file} can now vote in {paper.key}"
        lines = [f"{text}; the links are at the end of {path}"]
    if removed:
        lines.append(f"skipped {count(removed, 'previously removed member')} in {file}")
    session.show(done, *lines)


async def _remove_voters(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    paper = Vote((await session.questions(arguments.key)).values()).paper
    if paper is None:
        raise ConsoleError(f"{arguments.key}: only members with personal links can be removed")
    path = arguments.links or find_links(Path(), paper.key)
    sites = site_addresses(node_file(arguments.config, arguments.run_dir))
    with locked(path.parent):
        links, by = _links_and_column(session, path, paper.key, arguments.by, arguments.members)
        new = random_code if arguments.new_code else None
        try:
            links = without_members(links, arguments.members, by, new)
        except ValueError as error:
            raise ConsoleError(f"{path}: {error}") from None
        await _check_not_closed(session, paper)
        write_links(path, _links_text(links, paper.key, sites))
    done = await _send_codes(session, paper, path, links)
    who = count(len(arguments.members), "member")
    if not arguments.members:
        text = f"all removals in {path} have been applied"
    elif arguments.new_code:
        text = f"{who} must vote again, each with a new link: see {path}"
    else:
        text = f"removed {who} from {paper.key} and discarded their ballots"
    session.show(done, text)


async def _check_not_closed(session: ConsoleSession, paper: m.Paper) -> None:
    """Raises ConsoleError if the list of voters cannot change any more."""
    for key in paper.questions:
        if (status := (await session.stats(key)).status) not in ("sealed", "open"):
            raise ConsoleError(f"{key}: the election is {status}; nothing was changed")


# ------------------------------------------------------------ what the cluster gets


async def _send_voters(session: ConsoleSession, key: str, voters: Sequence[bytes]) -> Any:
    """Adds voters. A repetition changes nothing."""
    done = None
    for first in range(0, len(voters), CODES_IN_COMMAND):
        some = tuple(voters[first : first + CODES_IN_COMMAND])
        done = await session.command(m.AddVoters, key, credentials=some)
    return done


async def _send_codes(session: ConsoleSession, paper: m.Paper, path: Path, links: Links) -> Any:
    """Sends all codes and removals to all questions. A repetition changes nothing.

    A question opens only if its roll has once been that of the paper. So these codes come first.
    """
    codes, done = code_hashes(links.first_codes), None
    first, later = codes[: paper.codes], codes[paper.codes :]
    for key in paper.questions:
        if m.roll_hash(first) != paper.codes_hash and (await session.stats(key)).missing_codes:
            raise ConsoleError(
                f"{path}: the first {paper.codes:,} members differ from the ones that `ballot "
                "create` wrote; restore the original order of the lines and try again"
            )
        for some in (first, later):
            done = await _send_voters(session, key, some) or done
        for removals in links.removals():
            for start in range(0, len(removals), CODES_IN_COMMAND):
                pairs = removals[start : start + CODES_IN_COMMAND]
                done = await session.command(
                    m.RemoveVoters,
                    key,
                    credentials=code_hashes(old for old, _ in pairs),
                    replacements=code_hashes(new for _, new in pairs if new),
                )
    return done


# ------------------------------------------------------------ the links file


def _default_column(
    people: People, *, ask: bool, warn: Callable[[list[str]], None] = print_notes
) -> str:
    """Returns the column of email addresses, which identifies members unless --by is given.

    If several fit, raises ConsoleError with `ask`, and otherwise says which one it takes.
    """
    match = people.email_match()
    if len(match.unclear) > 1 and ask:
        options = " or ".join(f"--by {shlex.quote(printable(each))}" for each in match.unclear)
        raise ConsoleError(f"{people.file}: which column identifies each member? Add {options}")
    if match.unclear:
        text = f"members are identified by the column {match.first!r}; choose another one with --by"
        warn([f"{people.file}: {text}"])
    return match.first or ""


def _links_and_column(
    session: ConsoleSession, path: Path, key: str, by: str, wanted: Sequence[str] = ()
) -> tuple[Links, str]:
    """Returns the links, and the column that identifies members, such as the `wanted` ones."""
    table = read_people(path, by=CODE)
    column = table.column(by) if by else _default_column(table, ask=False, warn=session.warn)
    if by and column is None:
        raise ConsoleError(f"{path}: there is no column {by!r}; choose another one with --by")
    if not by and (earlier := _earlier_column(table)) and not is_about_others(earlier):
        values = {*map(cell_key, wanted)}
        found = {
            heading
            for _, cells in table.people
            for heading, cell in cells.items()
            if cell_key(cell) in values
        }
        if earlier in found and column not in found:
            column = earlier
    return links_of(table, key), column or ""


def _earlier_column(table: People) -> str | None:
    """Returns the column that identifies members in a links file of 0.3.0, if not the default.

    A links file does not record its column, and its vote may have begun before the upgrade.
    """
    fullest = table.fullest_email_column
    return fullest if fullest != table.email_column else None


def _check_no_second_code(path: Path, before: Links, after: Links, by: str) -> None:
    """Raises ConsoleError if a new member may be a known one whose default column has changed."""
    if not before.members or not (earlier := _earlier_column(read_people(path, by=CODE))):
        return
    # Siblings share a parent's address, so then the rest of the line must be equal too.
    others = [heading for heading in before.headings if heading != by]
    compared = others if is_about_others(earlier) else [earlier]

    def identity(member: LinkedMember) -> tuple[str, ...]:
        return tuple(cell_key(member.cells.get(heading, "")) for heading in compared)

    lines = {identity(each): each.line for each in before.members if each.cells.get(earlier)}
    for member in after.members[len(before.members) :]:
        if line := lines.get(identity(member)):
            raise ConsoleError(
                f"{path}:{line}: the list has this {earlier!r} with another {by!r}, so the member "
                "could get a second code; use --by to choose the column that identifies each member"
            )


# ------------------------------------------------------------ addresses


def _about_addresses(sites: Sequence[str]) -> list[str]:
    """Returns a warning if the links do not work on phones."""
    if not any(urlsplit(site).hostname in LOOPBACK for site in sites):
        return []
    return [
        "the links only work on this computer: set a public address with `ballot serve --url`, "
        "`ballot cluster --public-url` or in the node file (`web: sites:`), then run this command "
        "again"
    ]


def _voters(file: Path, notes: list[str]) -> list[bytes]:
    """Returns the hashes of the credentials in a file. `notes` also names who may have two."""
    tables = list[People]()
    voters = read_voters(file, notes, tables)
    notes += [f"{file.name}: {text}" for table in tables for text in rows_listed_twice(table)]
    return voters


def _linked_twice(path: Path, links: Links, known: int = 0) -> list[str]:
    """Returns warnings about who may have two links. The first `known` members are not new."""
    empty = dict.fromkeys(links.headings, "")
    rows = [
        PersonRow(one.line, empty if one.removed else {**empty, **one.cells})
        for one in links.members
    ]
    found = rows_listed_twice(People(path, links.headings, tuple(rows)), range(known, len(rows)))
    return [*found, "to revoke a link, use: ballot remove-voters"] if found else []


def _language_notes(people: People) -> list[str]:
    notes = [f"{people.file}:{line}: {problem}" for line, problem in unknown(people)]
    match = language_match(people)
    if match.unclear:
        text = f"languages are read from the column {match.first!r}; delete it to use another one"
        notes.append(f"{people.file}: {text}")
    return notes


def _links_text(links: Links, key: str, sites: Sequence[str]) -> str:
    """Returns the text of a links file. Links open pages in the language of each member."""
    rows = tuple(PersonRow(member.line, member.cells) for member in links.members)
    found = spoken(People(Path(), links.headings, rows))
    return links_text(links, key, sites, [each.query if each else "" for each in found])
