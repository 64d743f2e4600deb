"""`ballot recover`: continues elections whose copies, or whose record, were lost."""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any

from rich.table import Table

from ballot.actors.journal_file import JournalError
from ballot.cli.command_line import ConsoleError, tell
from ballot.cli.console import ConsoleSession, about_lost, checked, connects, lost_elections
from ballot.cli.waking import AWAKE_MAX, wait_for_copies, wait_for_sleep
from ballot.cli.web import node_file
from ballot.cluster.growth import same_key_text, too_few_nodes
from ballot.cluster.records import BadRecord, CoordinationError
from ballot.cluster.recovery import (
    best_log,
    complete_copies,
    copies_needed,
    has_stopped,
    is_single,
    nodes_with_final_log,
    record_for_recovery,
    restored,
    rivals,
    voters,
)
from ballot.cluster.topology import COPIES, MemberList, TooFewNodes
from ballot.cluster.versions import NEWEST
from ballot.i18n.numbers import count
from ballot.requests import COORDINATION, JOURNAL, GetNodeLogs, NodeLog
from ballot.timeouts import scaled
from otp.copies.copy_requests import CasRecord, Changes, CopyStatus
from otp.replication.messages import START, Record

LOGS_SECONDS = scaled(60.0)
"""Timeout for the logs of a node: it checks each entry."""
TRIES_MAX = 10
"""Attempts to restore one record, while copies change it."""

HELP = """Without --yes, the command only shows the surviving logs and what may be missing.

--all skips elections that will resume automatically, or when an unreachable node comes back.

Use --records after the record store has been lost or restored, or a single server has joined a
cluster. Start all remaining nodes first. It loses no ballots, but can take several minutes."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot recover`."""
    parser = parsers["recover"]
    connects(parser, _recover, HELP)
    parser.add_argument("key", nargs="?", metavar="KEY", help="the key of the election to recover")
    about = "carry out the recovery, continuing from the best surviving log"
    parser.add_argument("--yes", action="store_true", help=about)
    about = "recover all elections that have stopped, instead of one KEY"
    parser.add_argument("--all", action="store_true", help=about)
    about = "rebuild the record store from the copies on the nodes"
    parser.add_argument("--records", action="store_true", help=about)


async def _recover(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    if arguments.records + arguments.all + (arguments.key is not None) != 1:
        raise ConsoleError("specify exactly one of KEY, --all and --records")
    found = await Found.read(session, arguments.key or "")
    if found.store_problem and (arguments.key is None or arguments.yes):
        raise ConsoleError(found.store_problem)
    is_change = arguments.records or arguments.yes
    if is_change and len(found.nodes.nodes) > 1 and any(map(is_single, found.logs)):
        checked(await session.elections.check_versions(NEWEST))  # the others will get these logs
    if arguments.records:
        await _restore_records(session, found, _copies_wanted(found, arguments))
    elif arguments.all:
        await _recover_all(session, found, arguments.yes)
    elif arguments.yes:
        copy, lines = await _continue(session, found, arguments.key)
        session.show(copy, *lines)
    else:
        _show_logs(session, found, arguments.key)


def _copies_wanted(found: Found, arguments: argparse.Namespace) -> int:
    """Returns how many copies the elections shall have. Raises ConsoleError if they cannot grow."""
    if not any(map(is_single, voters(found.logs))):
        return COPIES
    for key in sorted({log.key for log in found.logs}):
        if nodes := rivals(found.logs_of(key)):
            raise ConsoleError(same_key_text(key, *nodes))
    copies = node_file(arguments.config, arguments.run_dir).copies
    if problem := too_few_nodes(copies, found.nodes.nodes):
        raise ConsoleError(problem)
    return copies


class Found:
    """The records and logs that recovery has collected from the reachable nodes.

    `store_problem` is there without the record store: then the records are those that a node knows.
    """

    def __init__(
        self, changes: Changes, logs: dict[str, list[NodeLog] | None], store_problem: str = ""
    ) -> None:
        self.store_problem = store_problem
        self.records = dict(changes.records)
        self.logs = [log for found in logs.values() for log in found or ()]
        self._by_key = defaultdict[str, list[NodeLog]](list)
        for log in self.logs:
            self._by_key[log.key].append(log)
        self.silent = sorted(node for node, found in logs.items() if found is None)
        answered = tuple(sorted({*logs} - {*self.silent}))
        self.nodes = MemberList(answered, changes.members.version if changes.members else 0)

    @classmethod
    async def read(cls, session: ConsoleSession, key: str) -> Found:
        """Asks all nodes; with `key`, for one election."""

        async def logs(node: str) -> Any:
            request = GetNodeLogs(key)
            with suppress(ConsoleError, JournalError):
                return await session.ask(f"{JOURNAL}@{node}", request, timeout=LOGS_SECONDS)
            return None

        changes, store_problem = await session.known_records()
        nodes = sorted(changes.members.addresses) if changes.members is not None else []
        found = await asyncio.gather(*map(logs, nodes))
        return cls(changes, dict(zip(nodes, found, strict=True)), store_problem)

    def best(self, key: str) -> NodeLog:
        """Returns the log to continue with. Raises ConsoleError if this is not necessary."""
        logs, record = self.logs_of(key), self.records.get(key)
        best = best_log(logs)
        if best is None:
            raise ConsoleError(f"no reachable node has a log of {key!r}")
        if nodes := rivals(logs):
            raise ConsoleError(same_key_text(key, *nodes))
        if record is None and restored(logs, None, self.nodes) is not None:
            raise ConsoleError(f"{key} has lost only its record; next: ballot recover --records")
        if record and not record.recovered and (reason := _why_it_goes_on(logs, record)):
            raise ConsoleError(f"{key} needs no recovery: {reason}")
        return best

    def may_have_stopped(self, key: str) -> bool:
        """Returns whether these logs are too few for an election, with or without its record."""
        logs, record = self.logs_of(key), self.records.get(key)
        if record is None:
            return restored(logs, None, self.nodes) is None
        return has_stopped(logs, record, self.silent)

    def shortfall(self, best: NodeLog) -> list[str]:
        """Returns a line if the record proves that this log lacks entries."""
        record = self.records.get(best.key)
        if record is None or record.asleep is None or best.last.position >= record.asleep.position:
            return []
        text = (
            f"this log is incomplete: {best.key} went to sleep at entry "
            f"{record.asleep.position:,}, so ballots or decisions may be missing"
        )
        if len(record.members) == COPIES:
            text += (
                f". Its complete log was on at least three of {', '.join(sorted(record.members))}"
            )
        return [text]

    def logs_of(self, key: str) -> list[NodeLog]:
        """Returns the logs of one election."""
        return self._by_key.get(key, [])

    @property
    def warnings(self) -> list[str]:
        """A line about the nodes that do not answer, if there are any."""
        if not self.silent:
            return []
        return [f"no response from {', '.join(self.silent)}: the logs on these nodes are ignored"]


def _why_it_goes_on(logs: list[NodeLog], record: Record) -> str:
    """Returns why an election needs no recovery, or an empty text."""
    single = len(record.members) == 1
    if (complete := len(complete_copies(logs, record))) >= copies_needed(record):
        return "its copy is complete" if complete == 1 else f"{complete} copies are complete"
    if (whole := len(nodes_with_final_log(logs, record))) < copies_needed(record):
        return ""
    if single:
        return (
            "it is asleep, and the journal has its complete log. Its copy will be refilled "
            "automatically"
        )
    return (
        f"it is asleep, and {whole} nodes have its complete log. They will refill their copies "
        "automatically"
    )


def _show_logs(session: ConsoleSession, found: Found, key: str) -> None:
    """Shows all logs. Raises ConsoleError if the election needs none, or without the store."""
    best, problem = best_log(found.logs), ""
    try:
        best = found.best(key)
    except ConsoleError as error:
        if best is None or not found.store_problem:
            raise
        problem = f"{error}\n"
    table = Table("node", "log", "entries", "last entry", box=None, pad_edge=False)
    for log in sorted(found.logs, key=lambda log: -log.last.position):
        if log.last.position:
            table.add_row(log.node, log.source, f"{log.last.position:,}", _time(log))
    text = _about_best(best)
    if (record := found.records.get(key)) and record.asleep == best.last:
        text = (
            f"{key} is asleep, and the {best.source} on {best.node} has its complete log. If its "
            "other nodes are coming back, wait for them, because a recovery is recorded "
            "permanently in its log"
        )
    next_ = [] if found.store_problem else [f"next: ballot recover {key} --yes"]
    session.show(best, table, "", text, *found.shortfall(best), *found.warnings, *next_)
    if found.store_problem:
        raise ConsoleError(f"{problem}{found.store_problem}")


async def _recover_all(session: ConsoleSession, found: Found, yes: bool) -> None:
    """Shows or continues all that have stopped. Raises ConsoleError if some of them cannot."""
    lost = await lost_elections(session, found.nodes.nodes, found.records)
    answer, lines, failed = dict[str, NodeLog | CopyStatus](), list[str](), list[str]()
    for key in filter(found.may_have_stopped, sorted({*found.records, *lost})):
        own = await Found.read(session, key)  # only this has the journals
        if not own.may_have_stopped(key):
            continue
        try:
            if yes:
                answer[key], more = await _continue(session, own, key)
            else:
                answer[key] = best = own.best(key)
                more = [f"{key}: {_about_best(best)}", *own.shortfall(best)]
            lines += more
        except (BadRecord, ConsoleError, CoordinationError, TooFewNodes) as error:
            failed.append(f"{key}: {error}")
    if only_records := lost.keys() - filter(found.may_have_stopped, lost):
        failed.append(about_lost(only_records))
    if not answer and not failed:
        lines.append("no election needs recovery")
    next_ = ["next: ballot recover --all --yes"] if answer and not yes else []
    session.show(answer, *dict.fromkeys(lines), *found.warnings, *next_)
    if failed:
        raise ConsoleError("\n".join(failed))


async def _continue(
    session: ConsoleSession, found: Found, key: str
) -> tuple[CopyStatus, list[str]]:
    """Continues an election with its best log. Returns its writer, and the lines to show."""
    best = found.best(key)
    record = found.records.get(key)
    new = record_for_recovery(best, found.logs, record, found.nodes)
    done, _ = await session.ask(COORDINATION, CasRecord(key, record, new))
    if not done:
        raise ConsoleError(f"the record of {key} changed during the recovery; try again")
    copy = await session.serving(key, best.node, timeout=LOGS_SECONDS)
    lines = [f"{best.node} continues {key}: {_end(best)}", *found.shortfall(best)]
    definition = await session.find(key)
    if definition is not None and (paper := definition.paper):
        lines.append(
            "the codes of members who were removed after that entry may be valid again; next: "
            f"ballot remove-voters {paper.key}"
        )
    return copy, lines


async def _restore_records(session: ConsoleSession, found: Found, copies: int) -> None:
    """Restores all records that it can. Raises ConsoleError if others are left.

    Elections with fewer than `copies` then get the others from their nodes, which it waits for.

    A new epoch is awake (R18), so each record starts five processes. A finished election therefore
    keeps its turn until it sleeps again.
    """
    lost = await lost_elections(session, found.nodes.nodes, found.records)
    waiting = deque(_by_urgency(found, lost))
    done, failed, awake = dict[str, Record](), dict[str, str](), list[str]()
    spread = list[str]()
    if len(waiting) > AWAKE_MAX:
        tell(f"ballot: restoring {len(waiting):,} records, {AWAKE_MAX} at a time", sys.stderr)

    async def restore_some() -> None:
        while waiting:
            key = waiting.popleft()
            try:
                done[key] = await _restore_record(session, found, key)
            except (BadRecord, ConsoleError, CoordinationError) as error:
                failed[key] = f"{key}: {error}"
                continue
            if len(done[key].members) < copies:
                if (record := await wait_for_copies(session, key, copies)) is None:
                    failed[key] = (
                        f"{key}: it does not have {copies} copies yet; the nodes will keep copying "
                        "it in the background; next: ballot status"
                    )
                    continue
                done[key] = record
                spread.append(key)
            committed = max((log.commit for log in found.logs_of(key)), default=0)
            if not await wait_for_sleep(session, key, committed, lambda: bool(waiting)):
                awake.append(key)

    await asyncio.gather(*(restore_some() for _ in range(AWAKE_MAX)))
    lines = [f"restored the records of {count(len(done), 'election')}", *found.warnings]
    if spread:
        were, have = ("was", "has") if len(spread) == 1 else ("were", "have")
        lines.append(
            f"{len(spread)} of them {were} on a single server and now {have} {copies} copies"
        )
    if awake:
        lines.append(
            f"{len(awake)} of them did not go back to sleep or did not respond; next: ballot status"
        )
    session.show(dict(sorted(done.items())), *lines)
    if failed:
        raise ConsoleError("\n".join(failed[key] for key in sorted(failed)))


def _by_urgency(found: Found, lost: Iterable[str]) -> list[str]:
    """Returns all keys: those with recent entries first, and known dormant elections last."""
    last_at = dict.fromkeys(lost, 0)
    for log in found.logs:
        if log.last != START:
            last_at[log.key] = max(log.last_at, last_at.get(log.key, 0))
    dormant = {key for key, record in found.records.items() if record.asleep is not None}
    return sorted(last_at, key=lambda key: (key in dormant, -last_at[key], key))


async def _restore_record(session: ConsoleSession, found: Found, key: str) -> Record:
    """Writes the record that the copies show. Begins again if a copy has changed it meanwhile."""
    record = found.records.get(key)
    for _ in range(TRIES_MAX):
        new = restored(found.logs_of(key), record, found.nodes)
        if new is None:
            problem = "fewer than three complete copies"
            if len(found.nodes.nodes) == 1 or any(map(is_single, found.logs_of(key))):
                problem = "no complete copy"
            raise ConsoleError(f"{problem}; next: ballot recover {key}")
        done, _ = await session.ask(COORDINATION, CasRecord(key, record, new))
        if done:
            return new
        found = await Found.read(session, key)  # the election may have moved to other nodes
        record = found.records.get(key)
    raise ConsoleError(f"its record changed {TRIES_MAX} times during the recovery; try again")


def _about_best(log: NodeLog) -> str:
    return f"the best log is the {log.source} on {log.node}: {_end(log)}"


def _time(log: NodeLog) -> str:
    return f"{datetime.fromtimestamp(log.last_at // 1000):%Y-%m-%d %H:%M:%S}"


def _end(log: NodeLog) -> str:
    return (
        f"it ends with entry {log.last.position:,}, written at {_time(log)}; ballots that were "
        "acknowledged later may be missing"
    )
