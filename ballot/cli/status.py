"""`ballot status`: show nodes and elections, or the copies of one election."""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from importlib.util import find_spec
from itertools import count, takewhile
from typing import Any

import msgspec
from rich.markup import escape
from rich.table import Table

from ballot.cli.command_line import ConsoleError
from ballot.cli.console import (
    ANSWER_SECONDS,
    COMMAND_SECONDS,
    ConsoleSession,
    about_lost,
    connects,
    is_read_only_for_server,
    lost_elections,
)
from ballot.cli.nodes import (
    ELECTIONS_AT_ONCE,
    NodeAnswer,
    ask_copies,
    node_states,
    sleeping_copies,
    wrong_clocks,
)
from ballot.cli.web import node_file
from ballot.client import CommandTimeout
from ballot.cluster.growth import too_few_nodes
from ballot.cluster.node import NodeFile, expiry_warning
from ballot.cluster.records import CoordinationError, EtcdOptions
from ballot.cluster.recovery import copies_needed
from ballot.cluster.topology import COPIES
from ballot.cluster.versions import site_version
from ballot.election.messages import Refused
from ballot.election.projections import Figures
from ballot.requests import COORDINATION, ERROR_MESSAGES, question_key
from otp.copies.copy_requests import Changes, CopyStatus, ReadRecord
from otp.replication.messages import Record

NO_ELECTIONS = "no elections; next: ballot create FILE (see `ballot create --help`)"
ELECTION_COLUMNS = ("election", "status", "ballots", "copies", "writer", "epoch")

LOST = "no record"
"""What the table shows as the status of an election whose record was lost."""
STOPPED = "stopped"
"""The status of an election that needs `ballot recover`."""
ASLEEP = "asleep"
"""Stands for the writer of a finished election without processes."""

HELP = """Without KEY, the exit code is 1 if any election, even one that is `asleep`, has too few
reachable copies to continue. It is also 1 if the record store is unreachable or has lost elections,
or if the disk of a single server is read-only."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot status`."""
    connects(parsers["status"], _status, HELP)
    about = "show the copies of this election (default: show all nodes and elections)"
    parsers["status"].add_argument("key", nargs="?", metavar="KEY", help=about)


async def _status(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    changes, store_problem = await session.known_records()
    records = dict(changes.records)
    if arguments.key is None:
        file = node_file(arguments.config, arguments.run_dir)
        await _show_all(session, changes, store_problem, file)
    elif arguments.key in records:
        record = records[arguments.key]
        answer, table = await _copies_of(session, arguments.key, record)
        note = f"{arguments.key} is asleep: it is finished and needs no writer"
        session.show(answer, table, *([note] if record.asleep is not None else []))
    elif question_key(arguments.key, 1) in records:
        await _show_questions(session, arguments.key, records)
    elif store_problem:
        raise ConsoleError(f"there is no election {arguments.key!r}")
    else:
        raise await session.missing(arguments.key)
    if store_problem:
        raise ConsoleError(store_problem)
    if await is_read_only_for_server(session.cluster.run_dir):
        raise ConsoleError("ballots cannot be saved")  # every error gets a line about the disk


async def _show_all(
    session: ConsoleSession, changes: Changes, store_problem: str, file: NodeFile
) -> None:
    """Shows nodes, sites and elections. Raises ConsoleError if an election cannot go on."""
    # One after the other: loading the HTTP client blocks the event loop. On a busy machine, that
    # would use up the time in which a node must answer.
    nodes, node_table, asked = await node_states(session, changes)
    site_answer, site_table = await _site_versions(file)
    clocks = wrong_clocks(asked)
    for name, seconds in clocks.items():
        nodes[name]["clock_seconds"] = round(seconds, 1)
    up = {name for name, node in nodes.items() if node["state"] != "away"}
    limit = asyncio.Semaphore(ELECTIONS_AT_ONCE)

    records = dict(changes.records)
    dormant = await sleeping_copies(session, records, up)

    async def describe(key: str, record: Record) -> tuple[dict[str, Any], str]:
        if key in dormant:
            return _dormant_election(key, record, dormant[key])
        async with limit:
            return await _election(session, key, record, up)

    rows = sorted(records.items())
    found = await asyncio.gather(*(describe(key, record) for key, record in rows))
    lost = {} if store_problem else await lost_elections(session, up, records)
    elections = Table(*ELECTION_COLUMNS, box=None, pad_edge=False)
    for (key, record), (stats, problem) in zip(rows, found, strict=True):
        status, copies = stats.get("status", "unknown"), stats["copies"]
        copies = f"{copies} of {len(record.members)}"
        writer = ASLEEP if key in dormant else record.writer
        row = (status, _ballots(stats), copies, writer)
        elections.add_row(escape(key), *row, str(record.epoch), style="red" if problem else "")
    for key, holders in lost.items():
        elections.add_row(escape(key), LOST, "", f"{len(holders)} nodes", "", "", style="red")
    answer = {key: stats for (key, _), (stats, _) in zip(rows, found, strict=True)}
    below = [elections] if records or lost else [NO_ELECTIONS]
    wrong = [
        f"the clock on {name} is {abs(seconds):,.0f} s {'fast' if seconds > 0 else 'slow'}: "
        "elections with this node as their writer will open and close at the wrong time"
        for name, seconds in clocks.items()
    ]
    wrong += certificate_warnings(asked)
    wrong += await asyncio.to_thread(etcd_warnings, file.etcd)
    shown = {
        "nodes": nodes,
        "elections": answer,
        "sites": site_answer,
        "lost": lost,
        "record_store": {"problem": store_problem},
    }
    session.notes += wrong
    session.show(shown, node_table, *site_table, *wrong, "", *below)
    problems = [problem for _, problem in found if problem]
    if sum(stats.get("status") == STOPPED for stats, _ in found) > 1:
        problems.append(
            "you can recover all stopped elections with one command; next: ballot recover --all"
        )
    singles = any(len(record.members) == 1 for record in records.values())
    if singles and (problem := too_few_nodes(file.copies, up)):
        problems.append(problem)
    if lost:
        problems.append(about_lost(lost))
    if store_problem:
        problems.append(store_problem)
    if problems:
        raise ConsoleError("\n".join(problems))


def _ballots(stats: Mapping[str, Any]) -> str:
    """Returns the number of ballots, or a question mark if no copy has told it."""
    return f"{stats['casted_ballots']:,}" if "casted_ballots" in stats else "?"


async def _site_versions(file: NodeFile) -> tuple[dict[str, Any], list[Table | str]]:
    """Returns the version of each community's site, None without an answer; also as a table."""
    sites = file.web.sites
    found = await asyncio.gather(*map(site_version, file.installation.calls(sites).values()))
    table = Table("site", "address", "version", box=None, pad_edge=False)
    answer = {}
    for (name, url), version in zip(sites.items(), found, strict=True):
        number = version.number if version else None
        answer[name] = {"address": url, "version": number}
        table.add_row(escape(name), escape(url), number or "[red]does not answer[/]")
    return answer, ["", table] if sites else []


def etcd_warnings(options: EtcdOptions | None) -> list[str]:
    """Warns of a full etcd and of silent members. If all are silent, this user may lack the key."""
    if options is None or find_spec("etcd3gw") is None:
        return []
    from otp.copies.etcd_members import ask_members

    silent, problem = ask_members(options, ERROR_MESSAGES)
    if len(silent) == len(options.endpoints):
        return []
    advice = "start that member, or replace it if its disk is lost"
    lines = [f"etcd does not answer at {escape(url)}; {advice}" for url in silent]
    return [*lines, escape(problem)] if problem else lines


def certificate_warnings(nodes: Mapping[str, NodeAnswer | None]) -> list[str]:
    """Returns a line for each node whose certificate expires within 30 days."""
    now = time.time()
    lines = (expiry_warning(name, node.expires_at, now) for name, node in nodes.items() if node)
    return [line for line in lines if line]


def _dormant_election(
    key: str, record: Record, copies: Mapping[str, bool]
) -> tuple[dict[str, Any], str]:
    """Like `_election`, with the stats in the record. `copies`: see `sleeping_copies`."""
    silent, complete = sorted({*record.members} - {*copies}), sum(copies.values())
    known = {"copies": complete, "writer": record.writer, "epoch": record.epoch, "asleep": True}
    stats = known
    with suppress(msgspec.DecodeError):  # then its status is unknown
        stats = msgspec.to_builtins(msgspec.json.decode(record.summary, type=Figures)) | known
    if len(copies) < copies_needed(record):
        where = "fewer than three nodes" if len(record.members) == COPIES else "too few nodes"
        return stats, f"{key} is asleep on {where}; start {', '.join(silent)}"
    if complete < copies_needed(record):  # if that fails, it wakes, and `_election` says what to do
        if len(record.members) == 1:
            return (
                stats,
                f"the copy of {key} is being refilled from the journal; check again shortly",
            )
        then = f"start {', '.join(silent)} and check again" if silent else "check again shortly"
        return stats, f"the copies of {key} are being refilled from the nodes' journals; {then}"
    return stats, ""


async def _election(
    session: ConsoleSession, key: str, record: Record, up: set[str]
) -> tuple[dict[str, Any], str]:
    """Returns the stats of an election, and why it takes no ballots now, if so."""
    nodes = record.authoritative or record.members
    copies = await ask_copies(session, key, [node for node in nodes if node in up])
    silent = sorted(node for node in nodes if copies.get(node) is None)
    complete = sum(copy is not None and copy.phase != "joining" for copy in copies.values())
    known = {"copies": complete, "writer": record.writer, "epoch": record.epoch}
    if await _is_outdated(session, key, record, copies):
        problem = f"the record of {key} is older than its copies; next: ballot recover --records"
    elif record.authoritative is None or complete >= copies_needed(record):
        problem = ""
    elif record.recovered and not silent:
        problem = f"{key} is being recovered; check again shortly"
    elif complete + len(silent) < copies_needed(record):
        lost = {1: "its only copy", COPIES: "three copies"}.get(len(nodes), "most of its copies")
        problem = f"{key} has lost {lost}; next: ballot recover {key}"
        return {"status": STOPPED, **known}, problem
    elif len(nodes) == 1:
        problem = f"{key} cannot accept ballots until its copy on {nodes[0]} responds"
    else:
        problem = f"{key} cannot accept ballots until more copies respond: {', '.join(silent)}"
    try:
        stats = await _stats(session, key, ANSWER_SECONDS if problem else COMMAND_SECONDS)
    except CommandTimeout:
        return known, problem or f"{key} is slow or is not responding"
    return {**stats, **known}, problem


async def _stats(session: ConsoleSession, key: str, seconds: float) -> dict[str, Any]:
    """Returns the stats of the writer, or else of any copy. Raises CommandTimeout.

    A follower can lack what the last command has done.
    """
    with suppress(CommandTimeout):
        outcome = await session.elections.outcome(key, timeout=ANSWER_SECONDS)
        if not isinstance(outcome, Refused):
            return dict(msgspec.to_builtins(outcome.status))
    answer = await session.elections.projection(key, timeout=seconds)
    return {} if isinstance(answer, Refused) else dict(answer.value)


async def _is_outdated(
    session: ConsoleSession, key: str, record: Record, copies: dict[str, CopyStatus | None]
) -> bool:
    """Returns whether the record store has lost changes: a record has each epoch first (R2)."""
    promised = max((copy.epoch for copy in copies.values() if copy is not None), default=0)
    if promised <= record.epoch:
        return False
    try:  # a take-over may have changed it meanwhile
        current: Record | None = await session.ask(COORDINATION, ReadRecord(key))
    except CoordinationError:
        return False
    return current is not None and promised > current.epoch


async def _show_questions(session: ConsoleSession, key: str, records: dict[str, Record]) -> None:
    """Shows the ballots and copies of each question of a paper."""
    answer, shown = {}, list[str | Table]()
    for question in takewhile(records.__contains__, (question_key(key, n) for n in count(1))):
        answer[question], table = await _copies_of(session, question, records[question])
        try:
            stats = await _stats(session, question, ANSWER_SECONDS)
            text = f"{stats.get('status', 'unknown')}, {_ballots(stats)} ballots"
        except CommandTimeout:
            text = "does not answer"
        shown += ["", f"{question}: {text}", table]
    session.show(answer, *shown[1:])


async def _copies_of(
    session: ConsoleSession, key: str, record: Record
) -> tuple[list[dict[str, Any]], Table]:
    """Returns the status of all copies that answer, also as a table."""
    copies = await ask_copies(session, key, record.members)
    answered = [copy for copy in copies.values() if copy is not None]
    end = max((copy.position for copy in answered), default=0)
    table = Table("node", "role", "phase", "epoch", "position", "lag", box=None, pad_edge=False)
    for node, copy in copies.items():
        if copy is None:
            table.add_row(node, "[red]does not answer[/]")
        else:
            numbers = (str(copy.epoch), f"{copy.position:,}", f"{end - copy.commit:,}")
            table.add_row(node, copy.role, copy.phase, *numbers)
    asleep = {} if record.asleep is None else {"asleep": True}
    return [msgspec.structs.asdict(copy) | asleep for copy in answered], table
