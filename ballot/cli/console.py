"""The commands that talk to a running cluster, such as `ballot create` and `ballot cast`."""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import time
from collections.abc import Awaitable, Callable, Collection, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any

import msgspec
from msgspec import UNSET
from rich.console import Console
from rich.segment import Segments
from rich.table import Table

import otp
from ballot.authorization import read_token
from ballot.cli.command_line import (
    ConsoleError,
    later_version,
    print_json,
    stderr_joins_stdout,
    tell,
    wrapped,
)
from ballot.cli.node import add_config_option, add_run_dir_option
from ballot.client import RETRYABLE, SLOW, CommandTimeout, Elections, new_id
from ballot.cluster.embedded import RunningCluster, find_cluster, find_node
from ballot.cluster.node import SERVER_FILE, disk_advice, is_server_read_only, load_node
from ballot.cluster.records import CoordinationError
from ballot.cluster.site_answer import ANSWER_SECONDS_MAX, fetch
from ballot.cluster.topology import parse_node
from ballot.election.candidates import present
from ballot.election.messages import (
    UNCHANGED,
    Ballot,
    CastBallot,
    Choice,
    CloseElection,
    Command,
    Contest,
    Definition,
    ExtendElection,
    InvalidateElection,
    OpenElection,
    Refused,
    ValidateElection,
)
from ballot.election.projections import Figures
from ballot.election.scores import scores_to_choice
from ballot.election.state import FINISHED, Status
from ballot.election.validation import KIND_OF_METHOD
from ballot.election.vote import Vote
from ballot.i18n.local_time import BadTime, time_ms, time_text
from ballot.i18n.machine_zone import machine_zone
from ballot.report.names import printable
from ballot.report.result_json import result_fields
from ballot.report.result_text import result_text
from ballot.requests import (
    COORDINATION,
    ERROR_MESSAGES,
    JOURNAL,
    MANAGER,
    GetKnownRecords,
    GetLogKeys,
    copy_address,
    question_key,
)
from ballot.timeouts import scaled
from otp.copies.copy_requests import Changes, CopyStatus, GetChanges, MoveWriter

TABLE_COLUMNS_MAX = 10_000
"""More than any row needs."""
COMMAND_SECONDS = scaled(10.0)
"""Timeout of a command. A new writer takes over within a second."""
ANSWER_SECONDS = scaled(1.0)
"""A node that does not answer within this time is shown as away."""
POLL_SECONDS = 0.01
NAMES_MAX = 10
"""Elections that an error names."""


# ------------------------------------------------------------ arguments


def connects(
    parser: argparse.ArgumentParser, run: Callable[..., Awaitable[Any]], epilog: str | None
) -> None:
    """Lets a command connect to a cluster. Then `run(session, arguments)` carries it out."""
    parser.epilog = epilog
    parser.add_argument("--json", action="store_true", help="print the output as one line of JSON")
    add_run_dir_option(parser)
    add_config_option(parser, "the configuration file (node.yaml) of a node on this machine")
    parser.set_defaults(run=lambda arguments: _run(run, arguments))


KEY_HELP = "the key of the election, such as lake/board"

CLEARS_LINKS = """Once a vote with personal links is final or void, its codes and links are removed
from the links file. Together with the server's data, they would show how each member voted."""

VOID_HELP = """An election without personal links must be closed first. It can then be repeated
with `ballot open KEY`, which starts again without the old ballots. A vote with personal links can
also be declared void before it closes, but it cannot be reopened: create a new one with a different
key. As with `ballot certify`, its codes are removed from the links file."""

EXTEND_HELP = """example:
  ballot extend lake/board '2027-02-02 18:00'"""

CAST_HELP = """examples:
  ballot cast lake/site --credential k7rd-x2mq heron mill      rank two candidates
  ballot cast lake/star --credential k7rd-x2mq heron=5 mill=2  give scores"""

MOVE_HELP = """The move is temporary: the election returns to its usual writer once the set of nodes
has been stable for ten seconds."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of the commands of this module."""
    for name, run, epilog in (
        ("open", _open, None),
        ("close", _close, None),
        ("results", _results, None),
        ("certify", _certify, CLEARS_LINKS),
        ("void", _void, VOID_HELP),
        ("extend", _extend, EXTEND_HELP),
        ("cast", _cast, CAST_HELP),
        ("move", _move, MOVE_HELP),
    ):
        connects(parsers[name], run, epilog)
        parsers[name].add_argument("key", metavar="KEY", help=KEY_HELP)
    for name in ("certify", "void"):
        about = "the links file written by `ballot create` (default: look in the current folder)"
        parsers[name].add_argument("--links", type=Path, metavar="FILE", help=about)
    extend, cast, move = parsers["extend"], parsers["cast"], parsers["move"]
    about = "the new closing time, in the election's time zone"
    extend.add_argument("time", metavar="TIME", help=about)
    about = "candidate ids in order of preference, or ID=SCORE if the election uses scores"
    cast.add_argument("choices", nargs="+", metavar="CANDIDATE", help=about)
    cast.add_argument(
        "--credential", required=True, help="the code that entitles the voter to cast one ballot"
    )
    about = "the new writer: one of the nodes listed by `ballot status KEY`"
    move.add_argument("node", metavar="NODE", help=about)


def _run(run: Callable[..., Awaitable[Any]], arguments: argparse.Namespace) -> int:
    """Connects, runs one command, and prints its answer."""
    sites: Iterable[str] = ()  # those of `ballot cluster` have its version
    if arguments.config is None or arguments.run_dir is not None:
        cluster = find_cluster(arguments.run_dir)
        own = cluster.run_dir / SERVER_FILE
        alone = own.exists() and load_node(own).installation.alone
    else:
        file = load_node(arguments.config)
        alone = file.installation.alone
        cluster, sites = find_node(file), file.installation.calls(file.web.sites).values()
    try:
        token = read_token(cluster.token_file)
    except OSError:
        token = ""  # a voter

    async def connected() -> Any:
        async with Elections(cluster.socket_dirs, token=token, sites=sites) as elections:
            return await run(ConsoleSession(cluster, elections, arguments.json, alone), arguments)

    try:
        asyncio.run(connected())
    except ConsoleError as error:
        is_read_only = asyncio.run(is_read_only_for_server(cluster.run_dir))
        advice = disk_advice(cluster.run_dir, is_read_only=is_read_only)
        raise ConsoleError(f"{error}{advice}") from None
    except otp.OtpError as error:
        if isinstance(error.__cause__, msgspec.ValidationError):  # such as a result with a new rule
            raise later_version("the node's reply", error.__cause__) from None
        raise
    return 0


async def is_read_only_for_server(folder: Path) -> bool:
    """Returns whether a running single server has a read-only disk.

    This command may have other mounts than the server, as under systemd's `ProtectSystem=strict`.
    So its own view counts only if the site does not confirm that it can write.
    """
    if not is_server_read_only(folder):
        return False
    file = load_node(folder / SERVER_FILE)
    if site := file.installation.calls(file.web.sites).get(parse_node(file.name).data_centre):
        with suppress(OSError):  # includes the timeout
            async with asyncio.timeout(ANSWER_SECONDS_MAX):
                status, _, _ = await fetch(site, "/health/disk")
            return status != HTTPStatus.OK
    return True


def print_notes(notes: list[str]) -> None:
    """Prints notes on stderr, beside the answer."""
    for note in notes:
        tell(f"ballot: {printable(note)}", sys.stderr)


class ConsoleSession:
    """The connection of one command, and its output. `alone`: it leads to a single server."""

    def __init__(
        self, cluster: RunningCluster, elections: Elections, json: bool, alone: bool = False
    ) -> None:
        self.cluster, self.elections, self._json, self.alone = cluster, elections, json, alone
        self._console = Console(highlight=False)
        self.width = self._console.width
        self.notes: list[str] = []
        """Sentences that `show` adds to the JSON, under `notes`."""

    def warn(self, notes: list[str]) -> None:
        """Adds notes to the JSON. Also prints them on stderr, unless that would spoil the JSON."""
        self.notes += notes
        if not (self._json and stderr_joins_stdout()):
            print_notes(notes)

    def show(self, answer: Any, *lines: str | Table) -> None:
        """Prints an answer: as JSON, or these lines."""
        if self._json:
            if self.notes and answer is not None:
                answer = msgspec.to_builtins(answer) | {"notes": self.notes}
            print_json(msgspec.json.encode(answer).decode())
            return
        for line in lines:
            if isinstance(line, str):
                self._console.print(wrapped(line, sys.stdout), soft_wrap=True, markup=False)
            else:  # a table that must fit the terminal would cut its keys
                wide = self._console.options.update_width(TABLE_COLUMNS_MAX)
                self._console.print(Segments(self._console.render(line, wide)), soft_wrap=True)

    async def command(self, kind: type[Command], key: str, **fields: Any) -> Any:
        """Carries out a command. Raises ConsoleError if it is refused."""
        actor = fields.pop("actor", os.environ.get("USER") or f"uid-{os.getuid()}")
        command = kind(command_id=new_id(), key=key, actor=actor, **fields)
        try:
            return checked(await self.elections.send(command, timeout=COMMAND_SECONDS))
        except CommandTimeout as error:
            raise ConsoleError(
                f"{key}: no reply within {error.seconds:g} s ({error.last}). The command may or "
                "may not have taken effect; it is safe to try again"
            ) from None

    async def find(self, key: str) -> Definition | None:
        """Returns the definition of an election, None if there is none with this key."""
        while True:
            found = await self.elections.projection(key, "definition", timeout=COMMAND_SECONDS)
            if isinstance(found, Refused) and found.reason == "no_such_election":
                return None
            if (value := checked(found).value) is not None:
                try:
                    return msgspec.convert(value, Definition, strict=False)
                except msgspec.ValidationError as error:
                    raise later_version(key, error) from None
            # The copy that has answered may be late. Only the writer knows.
            if (await self.stats(key)).status == "absent":
                return None

    async def questions(self, key: str) -> dict[str, Definition]:
        """Returns the questions of a paper, or the only election with this key.

        Raises ConsoleError, also if a question is missing because `ballot create` was interrupted.
        """
        if (found := await self.find(key)) is not None:
            return {key: found}
        first = await self.find(question_key(key, 1))
        if first is None or not first.paper or first.paper.key != key:
            raise await self.missing(key, "; create it first")
        questions = {}
        for each in first.paper.questions:
            if (question := await self.find(each)) is None:
                lost = await self._lost(each)
                raise ConsoleError(lost or f"{key}: {each} is missing; run `ballot create` again")
            questions[each] = question
        return questions

    async def missing(self, key: str, advice: str = "") -> ConsoleError:
        """Returns the error for an unknown key. `advice` is for one of which no node has a log."""
        return ConsoleError(await self._lost(key) or f"there is no election {key!r}{advice}")

    async def _lost(self, key: str) -> str:
        """Returns what to do if an election or paper has lost its record, or an empty text."""
        changes = await self.records()
        nodes = changes.members.addresses if changes.members is not None else ()
        lost = await lost_elections(self, nodes, dict(changes.records))
        found = {key, question_key(key, 1)} & {*lost}
        return about_lost(found) if found else ""

    async def stats(self, key: str) -> Figures:
        """Returns the current stats of an election, from its writer."""
        outcome = await self.elections.outcome(key, timeout=COMMAND_SECONDS)
        return checked(outcome).status  # type: ignore[no-any-return]

    async def records(self) -> Changes:
        """Returns the records of all elections, and the nodes."""
        changes: Changes = await self.ask(COORDINATION, GetChanges(0))
        return changes

    async def known_records(self) -> tuple[Changes, str]:
        """Returns the records and nodes, and why the record store is away, or an empty text.

        Nothing can change without the store, so then a node knows them as well. Raises
        CoordinationError if no node on this machine does: its manager has restarted since.
        """
        try:
            return await self.records(), ""
        except CoordinationError as error:
            for folder in self.cluster.socket_dirs:
                async with otp.AsyncClient(f"{folder}/mailroom.sock") as client:
                    with suppress(otp.OtpError):
                        known = await client.call(
                            MANAGER, GetKnownRecords(), timeout=ANSWER_SECONDS
                        )
                        if known.members is not None:
                            return known, f"{error}. {ERROR_MESSAGES.without_store}"
            raise

    async def ask(self, to: str, request: Any, *, timeout: float = COMMAND_SECONDS) -> Any:
        """Calls a process through the first node that can reach it. Raises ConsoleError."""
        return await self._through_any_node(
            lambda client: client.call(to, request, timeout=timeout)
        )

    async def send(self, to: str, message: Any) -> None:
        """Sends a message through the first node that runs. Raises ConsoleError."""
        await self._through_any_node(lambda client: client.send(to, message))

    async def _through_any_node(self, action: Callable[[otp.AsyncClient], Awaitable[Any]]) -> Any:
        last: Exception | None = None
        for folder in self.cluster.socket_dirs:
            async with otp.AsyncClient(f"{folder}/mailroom.sock") as client:
                try:
                    return await action(client)
                except RETRYABLE as error:
                    last = error
        who = (
            "the server is not responding" if self.alone else "no node in the cluster is responding"
        )
        if isinstance(last, otp.CallTimeout):
            who = "the server is slow or is not responding" if self.alone else SLOW
        raise ConsoleError(f"{who} ({last})")

    async def copy(self, key: str, node: str) -> CopyStatus | None:
        """Returns the status of one copy, or None if it does not answer."""
        try:
            return await self.elections.copy(key, node)
        except RETRYABLE:
            return None

    async def serving(self, key: str, node: str, *, timeout: float = COMMAND_SECONDS) -> CopyStatus:
        """Waits until a node writes an election. Raises ConsoleError."""
        deadline = time.monotonic() + timeout
        while (copy := await self.copy(key, node)) is None or copy.phase != "serve":
            if time.monotonic() > deadline:
                raise ConsoleError(f"{node} did not take over within {timeout:g} s; try again")
            await asyncio.sleep(POLL_SECONDS)
        return copy


async def lost_elections(
    session: ConsoleSession, nodes: Iterable[str], records: Container[str]
) -> dict[str, list[str]]:
    """Returns the elections without a record, with the nodes that have a log of them.

    `records` are the elections that have one.
    """

    async def logs(node: str) -> Any:
        with suppress(ConsoleError):  # the node is away
            return await session.ask(f"{JOURNAL}@{node}", GetLogKeys(), timeout=ANSWER_SECONDS)
        return []

    names = sorted(nodes)
    holders: dict[str, list[str]] = {}
    for node, keys in zip(names, await asyncio.gather(*map(logs, names)), strict=True):
        for key in keys:
            if key not in records:
                holders.setdefault(key, []).append(node)
    if holders:  # some may be new
        for key, _ in (await session.records()).records:
            holders.pop(key, None)
    return dict(sorted(holders.items()))


def about_lost(keys: Collection[str]) -> str:
    """Returns the error for elections without a record."""
    names = ", ".join(sorted(keys)[:NAMES_MAX])
    more = f" and {len(keys) - NAMES_MAX} more" if len(keys) > NAMES_MAX else ""
    return f"the record store has lost {names}{more}; next: ballot recover --records"


def checked(answer: Any) -> Any:
    """Returns an answer, unless it is a refusal. Then, raises ConsoleError."""
    if isinstance(answer, Refused):
        raise ConsoleError(answer.text)
    return answer


def check_method(key: str, definition: Definition) -> None:
    """Raises ConsoleError if this version does not know the counting method of an election."""
    if definition.contest.method not in KIND_OF_METHOD:
        raise later_version(key, f"unknown method {definition.contest.method!r}")


# ------------------------------------------------------------ commands


async def _open(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    key = arguments.key
    questions = await session.questions(key)
    done = await _change(session, OpenElection, key, questions, "open")
    vote = Vote(questions.values())
    example = vote.questions[0].contest.candidates[0].id
    next_ = f"next: ballot cast {key} --credential CODE {example}"
    if vote.has_codes:
        next_ = f"members vote with their links; next: ballot close {key}"
    session.show(done, f"{key} is open; {next_}")


async def _close(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    questions = await session.questions(arguments.key)
    done = await _change(session, CloseElection, arguments.key, questions, "closed")
    session.show(done, f"{arguments.key} is closed; next: ballot results {arguments.key}")


async def _certify(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    _, done = await _end(session, ValidateElection, arguments, "certified")
    session.show(done, f"the result of {arguments.key} is final")


async def _void(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    key = arguments.key
    vote, done = await _end(session, InvalidateElection, arguments, "voided")
    again = f"to repeat it without the old ballots, run `ballot open {key}`"
    if vote.has_codes:
        again = "to repeat it, create a new vote with a different key"
    session.show(done, f"{key} is void; {again}")


async def _end(
    session: ConsoleSession, kind: type[Command], arguments: argparse.Namespace, status: Status
) -> tuple[Vote, Any]:
    """Like `_change`, and then removes the codes from the links file if the whole vote is over.

    Returns the vote, and the answer to show.
    """
    from ballot.cli.links_file import clear_codes  # it loads the readers of tables

    questions = await session.questions(arguments.key)
    vote = Vote(questions.values())
    try:
        return vote, await _change(session, kind, arguments.key, questions, status)
    finally:  # also after a refusal: an earlier run may have been killed just before this
        if (paper := vote.paper) is not None and not vote.questions[0].officers:
            with suppress(CommandTimeout, ConsoleError):
                statuses = {(await session.stats(key)).status for key in paper.questions}
                if statuses.issubset(FINISHED):
                    note = clear_codes(paper.key, arguments.links)
                    # Not with `warn`: the keys of the JSON are those of the questions.
                    if not (arguments.json and stderr_joins_stdout()):
                        print_notes([note])


async def _extend(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    key = arguments.key
    questions = await session.questions(key)
    zone = Vote(questions.values()).time_zone or machine_zone()
    try:
        closes = time_ms(arguments.time, zone)
    except BadTime as error:
        raise ConsoleError(str(error)) from None
    done = {
        question: await session.command(ExtendElection, question, closes=closes)
        for question in questions
    }
    session.show(_answer(done), f"{key} closes at {time_text(closes, zone)}")


async def _change(
    session: ConsoleSession,
    kind: type[Command],
    key: str,
    questions: Collection[str],
    status: Status,
) -> Any:
    """Changes the status of all questions of the vote `key`. Returns the answer to show.

    After an interruption, only some have the new status: then a repetition changes the others.
    """
    if len(questions) == 1:
        return await session.command(kind, *questions)
    stats = {question: await session.stats(question) for question in questions}
    if kind is OpenElection and any(each.missing_codes for each in stats.values()):
        raise ConsoleError(f"{key}: the list of members is incomplete; run `ballot create` again")
    left = [question for question, each in stats.items() if each.status != status]
    done = {}
    for question in left or questions:  # if none is left, the refusal says so
        try:
            done[question] = await session.command(kind, question)
        except ConsoleError:  # perhaps the schedule was faster
            if not left or (await session.stats(question)).status != status:
                raise
    return done


def _answer(done: dict[str, Any]) -> Any:
    """Returns what `--json` shows: for a single question, only its answer."""
    return done if len(done) > 1 else next(iter(done.values()))


async def _cast(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    key, credential = arguments.key, arguments.credential.strip()
    if not credential:
        raise ConsoleError(
            "--credential is empty; pass the code that entitles the voter to cast a ballot"
        )
    questions = await session.questions(key)
    if len(questions) > 1:
        keys = ", ".join(questions)
        raise ConsoleError(f"{key} has {len(questions)} questions; cast a ballot for each: {keys}")
    definition = questions[key]
    check_method(key, definition)
    ballot = Ballot(credential, choice_of(arguments.choices, definition.contest))
    fields: dict[str, Any] = {"actor": credential, "ballot": ballot}
    if definition.has_codes:  # the new ballot replaces the one that counts now
        voter = checked(await session.elections.voter(key, credential, timeout=COMMAND_SECONDS))
        fields["replaces"] = voter.present or UNSET
    done = await session.command(CastBallot, key, **fields)
    where = "it is saved on disk" if session.alone else "it is stored on three nodes"
    session.show(done, f"recorded in entry {done.position} of the log; {where}")


def choice_of(words: Sequence[str], contest: Contest) -> Choice:
    """Returns the ballot that the words of `ballot cast` mean. Raises ConsoleError."""
    kind = KIND_OF_METHOD[contest.method]
    ids = [word.rpartition("=")[0] if kind == "s" else word for word in words]
    known = [candidate.id for candidate in contest.candidates]
    if unknown := [id for id in ids if id and id not in known]:
        raise ConsoleError(f"unknown candidate {unknown[0]!r}; valid ids are {', '.join(known)}")
    if len(set(ids)) < len(ids):
        raise ConsoleError("a candidate is listed twice; the ballot was not cast")
    if kind != "s":
        return Choice(kind, tuple((id,) for id in ids) if kind == "r" else (tuple(ids),))
    scores = [word.rpartition("=")[2] for word in words]
    if not all(ids) or not all(score.isdecimal() for score in scores):
        raise ConsoleError("this election needs scores, such as heron=5; the ballot was not cast")
    try:
        return scores_to_choice(dict(zip(ids, map(int, scores), strict=True)), contest)
    except ValueError as error:
        raise ConsoleError(f"{error}; the ballot was not cast") from None


async def _results(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    questions = await session.questions(arguments.key)
    found, lines = {}, list[str]()
    for key, definition in questions.items():
        check_method(key, definition)
        outcome = checked(await session.elections.outcome(key, count=True))
        result = outcome.result
        now = present(definition, result.changes or UNCHANGED)
        found[key] = result_fields(now, result)
        lines += ["", *result_text(now, result, width=session.width)]
    session.show(_answer(found), *lines[1:])


async def _move(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    key, node = arguments.key, arguments.node
    record = dict((await session.records()).records).get(key)
    if record is None:
        raise await session.missing(key)
    if node not in record.members:
        raise ConsoleError(
            f"{node} has no copy of {key}; choose one of {', '.join(record.members)}"
        )
    if record.asleep is not None:
        text = f"{key} is finished and asleep: it has no writer, so there is nothing to move"
        session.show(await session.copy(key, node), text)
        return
    await session.send(copy_address(key, record.writer), MoveWriter(node))
    session.show(await session.serving(key, node), f"{node} is now the writer of {key}")
