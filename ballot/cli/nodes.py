"""`ballot nodes`: show what nodes do, and prepare them for maintenance."""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from statistics import median
from typing import Any, NamedTuple

from msgspec.structs import replace
from rich.table import Table

from ballot.actors.journal_file import JournalError
from ballot.cli.command_line import ConsoleError
from ballot.cli.console import ANSWER_SECONDS, ConsoleSession, connects
from ballot.cluster.node import load_node
from ballot.cluster.records import CoordinationError
from ballot.cluster.topology import TooFewNodes, place
from ballot.i18n.numbers import count
from ballot.requests import (
    COORDINATION,
    JOURNAL,
    MANAGER,
    GetNodeInfo,
    GetNodeLogs,
    NodeLog,
    copy_address,
)
from ballot.timeouts import scaled
from otp.copies.copy_requests import (
    ChangeNodes,
    Changes,
    ClusterNodes,
    CopyStatus,
    GetChanges,
    MoveWriter,
)
from otp.copies.directory import NodeList
from otp.replication.messages import Record, holders

DRAIN_SECONDS = 60.0
"""Default time for `drain`: a copy that is refilled needs a few seconds."""
POLL_SECONDS = 0.25
ELECTIONS_AT_ONCE = 32
"""Elections whose copies are asked at the same time."""
DORMANT_SECONDS = scaled(10.0)
"""Timeout for a node to look into the files of all its copies."""
DORMANT_POLL_SECONDS = 1.0
LAG_MAX = 1_000
"""Entries that a complete copy may lack while ballots arrive: it gets them within moments."""

CLOCK_SECONDS_MAX = 5.0
"""A clock that is more wrong is reported: elections open and close by the clock of their writer."""

DRAIN_HELP = """The command hands this node's elections to other writers, and waits until each has
four complete copies elsewhere. You can then switch the machine off. If it is not back within five
minutes, its copies are rebuilt on other nodes.

The node can become a writer again after its next start, or after you use --undo."""

REMOVE_HELP = """Use this for a machine that is not coming back. Its copies are rebuilt on other
nodes."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the actions of `ballot nodes`."""
    actions = parsers["nodes"].add_subparsers(required=True, metavar="ACTION")
    for name, run, about, epilog in (
        ("list", _list, "list all nodes with their state and workload", None),
        ("drain", _drain, "prepare a node to be switched off", DRAIN_HELP),
        ("remove", _remove, "remove a node from the cluster permanently", REMOVE_HELP),
    ):
        action = actions.add_parser(name, help=about, description=f"{about.capitalize()}.")
        action.formatter_class = argparse.RawDescriptionHelpFormatter
        connects(action, run, epilog)
    drain, remove = actions.choices["drain"], actions.choices["remove"]
    drain.add_argument(
        "node", nargs="?", metavar="NODE", help="the node to drain (default: the node in --config)"
    )
    drain.add_argument("--undo", action="store_true", help="let the node be a writer again")
    text = f"give up after this many seconds (default: {DRAIN_SECONDS:g})"
    drain.add_argument("--timeout", type=float, default=DRAIN_SECONDS, metavar="SECONDS", help=text)
    remove.add_argument("node", metavar="NODE", help="the node to remove, such as MI-A-1")


# ------------------------------------------------------------ what nodes do


async def node_states(
    session: ConsoleSession, changes: Changes
) -> tuple[dict[str, Any], Table, dict[str, NodeAnswer | None]]:
    """Returns what each node does, also as a table; and what the nodes say about themselves."""
    nodes = _nodes_of(changes)
    names = sorted(nodes.addresses)
    probes = (_is_up(session, name, changes.version) for name in names)
    asked, up = await asyncio.gather(ask_nodes(session, names), asyncio.gather(*probes))
    awake = [record for _, record in changes.records if record.asleep is None]
    dormant = [record for _, record in changes.records if record.asleep is not None]
    columns = ("node", "address", "state", "writes", "follows", *(["asleep"] if dormant else []))
    table = Table(*columns, "version", box=None, pad_edge=False)
    answer = {}
    for name, running in zip(names, up, strict=True):
        state = "away" if not running else "drained" if name in nodes.drained else "up"
        writes = sum(record.writer == name for record in awake)
        follows = sum(name in record.members for record in awake) - writes
        asleep = sum(name in record.members for record in dormant)
        address = nodes.addresses[name]
        version = node.version if (node := asked.get(name)) else None
        answer[name] = {
            "address": address,
            "state": state,
            "writes": writes,
            "follows": follows,
            "asleep": asleep,
            "version": version,
        }
        colour = {"up": "green", "drained": "yellow", "away": "red"}[state]
        numbers = (str(writes), str(follows), *([str(asleep)] if dormant else []), version or "")
        table.add_row(name, address, f"[{colour}]{state}[/]", *numbers)
    return answer, table, asked


async def ask_copies(
    session: ConsoleSession, key: str, nodes: Sequence[str]
) -> dict[str, CopyStatus | None]:
    """Returns the status of the copies on these nodes, None if they do not answer."""
    found = await asyncio.gather(*(session.copy(key, node) for node in nodes))
    return dict(zip(nodes, found, strict=True))


async def sleeping_copies(
    session: ConsoleSession, records: Mapping[str, Record], nodes: Iterable[str]
) -> dict[str, dict[str, bool]]:
    """Returns, by dormant election, the nodes that answer and whether their copies are complete.

    It starts no copy: the journal of each node looks into the files.
    """

    async def logs(node: str) -> dict[str, NodeLog] | None:
        with suppress(ConsoleError, JournalError):
            found = await session.ask(f"{JOURNAL}@{node}", GetNodeLogs(), timeout=DORMANT_SECONDS)
            return {log.key: log for log in found}
        return None

    dormant = {key: record for key, record in records.items() if record.asleep is not None}
    names = sorted({node for record in dormant.values() for node in record.members} & {*nodes})
    answers = dict(zip(names, await asyncio.gather(*map(logs, names)), strict=True))
    return {
        key: {
            node: _has_whole_log(found.get(key), record)
            for node in record.members
            if (found := answers.get(node)) is not None
        }
        for key, record in dormant.items()
    }


def _has_whole_log(log: NodeLog | None, record: Record) -> bool:
    """A longer log belongs to an election that has woken since its record was read."""
    if log is None or record.asleep is None or not log.voter:
        return False
    return log.last == record.asleep or log.last.position > record.asleep.position


async def _list(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    changes, store_problem = await session.known_records()
    answer, table, _ = await node_states(session, changes)
    session.show(answer, table)
    if store_problem:
        raise ConsoleError(store_problem)


def _nodes_of(changes: Changes) -> ClusterNodes:
    if changes.members is None:
        raise ConsoleError("the record store has no nodes yet")
    return changes.members


async def _is_up(session: ConsoleSession, node: str, version: int = 0) -> bool:
    """Returns whether a node answers. `version`: of the records that are known."""
    request = GetChanges(version, noticed=True)
    try:
        await session.ask(f"{COORDINATION}@{node}", request, timeout=ANSWER_SECONDS)
    except ConsoleError:
        return False
    except CoordinationError:  # the record store is away, not the node
        return True
    return True


class NodeAnswer(NamedTuple):
    """The version of a node, and how far its clock is ahead of this machine's, if it tells.

    `expires_at` is the end of its certificate, in seconds since 1970; 0 without one.
    """

    version: str
    ahead_seconds: float | None = None
    expires_at: float = 0


async def ask_nodes(session: ConsoleSession, names: Sequence[str]) -> dict[str, NodeAnswer | None]:
    """Asks these nodes about themselves. Those that do not answer have None."""

    async def ask(node: str) -> NodeAnswer | None:
        start = time.time()
        try:
            info = await session.ask(f"{MANAGER}@{node}", GetNodeInfo(), timeout=ANSWER_SECONDS)
        except ConsoleError:
            return None
        ahead = info.now / 1000 - (start + time.time()) / 2
        return NodeAnswer(info.version, ahead, info.certificate_expires_at)

    return dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True))


def wrong_clocks(nodes: dict[str, NodeAnswer | None]) -> dict[str, float]:
    """Returns the nodes whose clock is wrong, and by how many seconds it is fast.

    The median of all clocks counts as right, with that of this machine.
    """
    ahead = {
        name: node.ahead_seconds
        for name, node in nodes.items()
        if node is not None and node.ahead_seconds is not None
    }
    right = median([0.0, *ahead.values()])
    return {name: at - right for name, at in ahead.items() if abs(at - right) > CLOCK_SECONDS_MAX}


async def change_nodes(
    session: ConsoleSession, node: str, change: Callable[[ClusterNodes], ClusterNodes]
) -> ClusterNodes:
    """Changes the list of nodes. Begins again if another operator was faster."""
    nodes = _nodes_of(await session.records())
    while True:
        if node not in nodes.addresses:
            raise ConsoleError(f"there is no node {node!r}; `ballot nodes list` shows all nodes")
        wanted = change(nodes)
        if wanted == nodes:
            return nodes
        wanted = replace(wanted, version=nodes.version + 1)
        done, current = await session.ask(COORDINATION, ChangeNodes(nodes, wanted))
        if done:
            return wanted
        nodes = current


async def _remove(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    node = arguments.node

    def without(nodes: ClusterNodes) -> ClusterNodes:
        return ClusterNodes(
            nodes.version,
            {name: address for name, address in nodes.addresses.items() if name != node},
            {name: id for name, id in nodes.ids.items() if name != node},
            tuple(name for name in nodes.drained if name != node),
        )

    if await _is_up(session, node):
        raise ConsoleError(
            f"{node} is running; first run `ballot nodes drain {node}`, then stop the node"
        )
    nodes = await change_nodes(session, node, without)
    left = len(nodes.addresses)
    session.show(
        nodes.addresses, f"removed {node}; its copies will be rebuilt on the remaining {left} nodes"
    )


# ------------------------------------------------------------ drain


async def _drain(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    node = arguments.node or (load_node(arguments.config).name if arguments.config else "")

    def changed(nodes: ClusterNodes) -> ClusterNodes:
        drained = {*nodes.drained} - {node} if arguments.undo else {*nodes.drained, node}
        return replace(nodes, drained=tuple(sorted(drained)))

    await change_nodes(session, node, changed)
    if arguments.undo:
        session.show({}, f"{node} can be a writer again")
        return
    deadline = time.monotonic() + arguments.timeout
    while True:
        changes, pause = await session.records(), POLL_SECONDS
        unsafe = await _unsafe_elections(session, changes, node)
        is_late = time.monotonic() >= deadline
        if is_late or not unsafe:
            unsafe |= await _unsafe_dormant(session, changes, node)
            pause = DORMANT_POLL_SECONDS
        if not unsafe:
            break
        if is_late:
            session.show({"unsafe": unsafe}, *(f"{key}: {why}" for key, why in unsafe.items()))
            need = count(len(unsafe), "election still needs", "elections still need")
            raise ConsoleError(
                f"do not switch off {node} yet: {need} it. It stays drained: try again, or cancel "
                f"with `ballot nodes drain {node} --undo`"
            )
        await asyncio.sleep(pause)
    session.show({"unsafe": {}}, f"{node} may be switched off")


async def _unsafe_dormant(session: ConsoleSession, changes: Changes, node: str) -> dict[str, str]:
    """Returns the sleeping elections that still need this node, and why. They have no writers."""
    held = {key: record for key, record in changes.records if node in record.members}
    found = await sleeping_copies(session, held, {*_nodes_of(changes).addresses} - {node})
    missing = {
        key: [name for name in sorted(held[key].members) if name != node and not copies.get(name)]
        for key, copies in found.items()
    }
    return {key: f"no complete copy on {', '.join(n)}" for key, n in missing.items() if n}


async def _unsafe_elections(session: ConsoleSession, changes: Changes, node: str) -> dict[str, str]:
    """Returns the running elections that need this node, and why. Moves their writers away."""
    nodes = _nodes_of(changes)
    drained = frozenset(nodes.drained)
    limit = asyncio.Semaphore(ELECTIONS_AT_ONCE)

    async def check(key: str, record: Record) -> str:
        async with limit:
            others = [name for name in in_placed_order(key, record, nodes) if name != node]
            copies = await ask_copies(session, key, others)
            reason, successor = why_unsafe(node, record, copies, drained)
            if successor:
                await session.send(copy_address(key, node), MoveWriter(successor))
            return reason

    awake = [(key, record) for key, record in changes.records if record.asleep is None]
    held = [(key, record) for key, record in awake if node in holders(record)]
    reasons = await asyncio.gather(*(check(key, record) for key, record in held))
    return {key: reason for (key, _), reason in zip(held, reasons, strict=True) if reason}


def in_placed_order(key: str, record: Record, nodes: ClusterNodes) -> list[str]:
    """Returns the members in the order in which the managers prefer them as the writer.

    They would move the election a second time if a drain chose another successor.
    """
    placed: tuple[str, ...] = ()
    with suppress(TooFewNodes):
        placed = place(NodeList(tuple(sorted(nodes.addresses)), nodes.version), key)
    preferred = [name for name in placed if name in record.members]
    return preferred + [name for name in record.members if name not in placed]


def why_unsafe(
    node: str, record: Record, copies: dict[str, CopyStatus | None], drained: frozenset[str]
) -> tuple[str, str]:
    """Returns why an election still needs a node, and the node that should write it instead.

    `copies` are the other ones, None if they do not answer. Both texts are empty if all is well.
    """
    if record.status == "pending":
        return "its copies are moving", ""
    end = max((copy.position for copy in copies.values() if copy is not None), default=0)
    complete = [
        name
        for name, copy in copies.items()
        if copy is not None and copy.phase in ("voter", "serve") and end - copy.position <= LAG_MAX
    ]
    if record.writer == node:
        # Of two drained nodes, only one may hand over to the other: else they would do so for ever.
        successors = [name for name in complete if name not in drained or name < node]
        successors.sort(key=drained.__contains__)
        return f"{node} is still its writer", successors[0] if successors else ""
    missing = sorted({*copies} - {*complete})
    return f"no complete copy on {', '.join(missing)}" if missing else "", ""
